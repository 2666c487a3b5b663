// Package cli provides the parts that all rcc commands share: streams, global
// flags, cluster connections, error messages and exit codes.
package cli

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kversion"
	"golang.org/x/term"

	"example.com/readcommitted/cmd/rcc/internal/clientconf"
	"example.com/readcommitted/internal/escape"
)

// App holds the streams, global flags and client configuration of one rcc
// invocation. Messages for stderr go through its methods, which add the program
// name. Messages start in lower case and have no final period, and hints go on a
// separate line.
type App struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	stderrMu       sync.Mutex // serializes messages
	getenv         func(string) string
	RunID          string // random; part of every client.id and of the demo topic's name
	Command        string // command path, such as "rcc consume"
	connState      connState
	quota          quotaWatcher
	timeouts       timeoutWatcher
	advertised     advertisedWatcher
	noCoordinator  atomic.Bool                       // its hint was printed
	maxVersions    atomic.Pointer[kversion.Versions] // nil unless the broker needs a limit; see [App.negotiate]

	Brokers       []string
	Properties    []string // -X
	PropertyFiles []string // -F
	Config        *clientconf.Config
	notes         []note // not yet printed

	output  Choice
	json    bool
	Quiet   bool
	Verbose bool
	color   Choice
}

// NewApp returns an App with default flag values and a new run ID.
func NewApp(stdin io.Reader, stdout, stderr io.Writer) *App {
	var id [4]byte
	_, _ = rand.Read(id[:]) // never fails; see crypto/rand
	a := &App{
		Stdin: stdin, Stdout: stdout, Stderr: stderr,
		getenv: os.Getenv,
		RunID:  hex.EncodeToString(id[:]),
		Config: &clientconf.Config{},
		output: Choice{Allowed: []string{"text", "json"}, Value: "text"},
		color:  Choice{Allowed: []string{"auto", "always", "never"}, Value: "auto"},
	}
	a.quota.app = a
	a.advertised.reached = make(map[string]bool)
	return a
}

// RegisterFlags adds the global flags to a flag set.
func (a *App) RegisterFlags(flags *pflag.FlagSet) {
	flags.StringSliceVarP(&a.Brokers, "brokers", "b", nil, "bootstrap servers, `HOST:PORT,...` (alias --bootstrap-server, env RCC_BROKERS)")
	flags.StringArrayVarP(&a.Properties, "property", "X", nil, "set one client property, `KEY=VALUE`; may be repeated")
	flags.StringArrayVarP(&a.PropertyFiles, "properties", "F", nil, "read client properties from `FILE`; a later file overrides an earlier one")
	flags.Var(&a.output, "output", "output format")
	flags.BoolVarP(&a.json, "json", "J", false, "short for --output json")
	flags.BoolVarP(&a.Quiet, "quiet", "q", false, "suppress notes, progress and summaries on stderr")
	flags.BoolVarP(&a.Verbose, "verbose", "v", false, "print the Kafka client's debug log, which has no secrets, on stderr")
	flags.Var(&a.color, "color", "when to use color; auto respects NO_COLOR")
}

// ValidateFlags returns a usage error if the global flags contradict each other.
func (a *App) ValidateFlags(flags *pflag.FlagSet) error {
	if a.json && flags.Changed("output") && a.output.Value != "json" {
		return &UsageError{Err: fmt.Errorf("-J contradicts --output %s", a.output.Value)}
	}
	return nil
}

// Infof prints a message to stderr unless -q is set.
func (a *App) Infof(format string, args ...any) {
	if !a.Quiet {
		a.printLine(fmt.Sprintf(format, args...))
	}
}

// Warnf prints a message to stderr even if -q is set.
func (a *App) Warnf(format string, args ...any) {
	a.printLine(fmt.Sprintf(format, args...))
}

// PrintError prints err to stderr on one line.
func (a *App) PrintError(err error) { a.printLine("error: " + OneLine(err.Error())) }

func (a *App) printHint(text string) {
	if text != "" {
		a.printLine(text)
	}
}

// printLine writes one line to stderr and ignores write errors.
func (a *App) printLine(text string) {
	a.stderrMu.Lock()
	defer a.stderrMu.Unlock()
	_, _ = fmt.Fprintln(a.Stderr, "rcc: "+escape.Printable(text))
}

// WriteOutput calls f with stdout and wraps its error in an [OutputError].
func (a *App) WriteOutput(f func(io.Writer) error) error {
	if err := f(a.Stdout); err != nil {
		return &OutputError{Err: err}
	}
	return nil
}

// WantJSON reports whether -J or --output json is set.
func (a *App) WantJSON() bool { return a.json || a.output.Value == "json" }

// UseColor reports whether output to w should be colored.
func (a *App) UseColor(w io.Writer) bool {
	switch a.color.Value {
	case "always":
		return true
	case "never":
		return false
	}
	return IsTerminal(w) && a.getenv("NO_COLOR") == "" && a.getenv("TERM") != "dumb"
}

// clientID returns the client.id that identifies this run in broker logs and
// quotas.
func (a *App) clientID(command string) string {
	return "rcc-" + command + "-" + a.RunID
}

// Seeds returns the bootstrap addresses without their schemes, which
// [App.LoadConfig] checks. Precedence: -b, -X, -F, RCC_BROKERS.
func (a *App) Seeds() ([]string, error) {
	seeds := a.ExplicitSeeds()
	if len(seeds) == 0 {
		seeds = clientconf.SplitAddresses(a.getenv("RCC_BROKERS"))
	}
	if len(seeds) == 0 {
		return nil, &UsageError{Err: fmt.Errorf("no broker address"), Hint: "pass -b HOST:PORT or set RCC_BROKERS"}
	}
	return seeds, nil
}

// ExplicitSeeds returns the bootstrap addresses from -b, -X or -F. It ignores
// RCC_BROKERS.
func (a *App) ExplicitSeeds() []string {
	if len(a.Brokers) == 0 {
		return a.Config.Brokers
	}
	if seeds := clientconf.SplitAddresses(a.Brokers...); len(seeds) > 0 {
		return seeds
	}
	return []string{""} // a blank -b is invalid; it must not select another cluster
}

// IsTerminal reports whether stream is a file attached to a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// TerminalWidth returns the width of stream, or 80 if it is not a terminal.
func TerminalWidth(stream any) int {
	if f, ok := stream.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
			return width
		}
	}
	return 80
}

// note is a deferred message about the client properties.
type note struct {
	text   string
	always bool // print even with -q
}

// ConfigUse describes how a command uses the client properties.
type ConfigUse struct {
	Group          bool // it joins a consumer group, so the group properties apply
	IgnoreEnv      bool // it does not connect to RCC_BROKERS
	NeedsIsolation bool // it takes its isolation level from the properties
}

// LoadConfig loads the client properties from -F and -X. Call it, or
// [App.LoadConfigFor], once.
func (a *App) LoadConfig() error { return a.LoadConfigFor(ConfigUse{}) }

// LoadConfigFor is [App.LoadConfig] for a command with a special use.
func (a *App) LoadConfigFor(use ConfigUse) error {
	sources := clientconf.Sources{
		Files: a.PropertyFiles, Arguments: a.Properties, Brokers: a.Brokers, Group: use.Group, NeedsIsolation: use.NeedsIsolation, Suggest: Nearest,
	}
	if !use.IgnoreEnv {
		sources.DefaultBrokers = a.getenv("RCC_BROKERS")
	}
	config, err := clientconf.Load(sources)
	if err != nil {
		return err
	}
	a.Config = config
	for _, text := range config.Warnings {
		a.notes = append(a.notes, note{text: "warning: " + text, always: true})
	}
	for _, ignored := range config.Ignored {
		a.notes = append(a.notes, note{text: ignored.String()})
	}
	return nil
}

// ReloadConfig replaces a.Config if its files have changed, and prints its new warnings.
// On error, a.Config stays.
func (a *App) ReloadConfig() (changed bool, err error) {
	config, err := a.Config.Reload()
	if err != nil || config == a.Config {
		return false, err
	}
	for _, text := range config.Warnings {
		if !slices.Contains(a.Config.Warnings, text) {
			a.Warnf("warning: %s", text)
		}
	}
	a.Config = config
	return true, nil
}

// Announce prints a command's first line to stderr, followed by any pending
// notes about the client properties.
func (a *App) Announce(format string, args ...any) {
	a.Infof(format, args...)
	a.FlushNotes()
}

// FlushNotes prints and clears the pending notes about the client properties and quotas.
func (a *App) FlushNotes() {
	for _, n := range a.notes {
		if n.always {
			a.Warnf("%s", n.text)
		} else {
			a.Infof("%s", n.text)
		}
	}
	a.notes = nil
	a.quota.allowNote()
}

func (a *App) printPropertyErrors(err *clientconf.Error) {
	for _, p := range err.Problems {
		text := p.String()
		if p.Hint != "" {
			text += "; " + p.Hint
		}
		a.printLine("error: " + OneLine(text))
	}
	if err.Omitted > 0 {
		a.printLine("error: " + Plural(int64(err.Omitted), "more problem"))
	}
}
