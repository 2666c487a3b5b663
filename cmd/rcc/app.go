package main

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"example.com/readcommitted/internal/clientconf"
	"example.com/readcommitted/internal/picture"
)

// App is what every command shares: the streams and the flags of the root.
// All words that a user reads on stderr go through its methods: prefixed with
// the program's name, no capitals, no full stop, advice on a line of its own.
type App struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	getenv         func(string) string
	RunID          string // random, part of every client.id and demo topic
	Command        string // the words that chose what runs: rcc consume
	checkID        string // the run ID of a check
	connState      connState

	Brokers       []string
	Properties    []string // -X
	PropertyFiles []string // -F
	Config        *clientconf.Config
	notes         []note // of the configuration, not told yet

	output Choice
	json   bool
	Quiet  bool
	color  Choice
}

func NewApp(stdin io.Reader, stdout, stderr io.Writer) *App {
	var id [4]byte
	_, _ = rand.Read(id[:]) // never fails; see crypto/rand
	return &App{
		Stdin: stdin, Stdout: stdout, Stderr: stderr,
		getenv: os.Getenv,
		RunID:  hex.EncodeToString(id[:]),
		Config: &clientconf.Config{},
		output: Choice{Allowed: []string{"text", "json"}, Value: "text"},
		color:  Choice{Allowed: []string{"auto", "always", "never"}, Value: "auto"},
	}
}

// Infof tells the user what goes on, unless -q asks for silence.
func (a *App) Infof(format string, args ...any) {
	if !a.Quiet {
		a.printLine(fmt.Sprintf(format, args...))
	}
}

// Warnf tells what the user has to know even with -q.
func (a *App) Warnf(format string, args ...any) {
	a.printLine(fmt.Sprintf(format, args...))
}

func (a *App) PrintError(err error) { a.printLine("error: " + OneLine(err.Error())) }

func (a *App) printHint(text string) {
	if text != "" {
		a.printLine(text)
	}
}

// printLine writes one line to stderr. A broken stderr is not worth an exit code.
func (a *App) printLine(text string) {
	_, _ = fmt.Fprintln(a.Stderr, "rcc: "+picture.Printable(text))
}

// WriteOutput writes to stdout by way of f.
func (a *App) WriteOutput(f func(io.Writer) error) error {
	if err := f(a.Stdout); err != nil {
		return &OutputError{err}
	}
	return nil
}

func (a *App) WantJSON() bool { return a.json || a.output.Value == "json" }

// UseColor reports whether w gets colours.
func (a *App) UseColor(w io.Writer) bool {
	switch a.color.Value {
	case "always":
		return true
	case "never":
		return false
	}
	return IsTerminal(w) && a.getenv("NO_COLOR") == "" && a.getenv("TERM") != "dumb"
}

// clientID names this run's connections in the brokers' logs and quotas.
func (a *App) clientID(command string) string {
	return "rcc-" + command + "-" + a.RunID
}

// Seeds returns the bootstrap addresses: the flag's, else those of -X and -F,
// else RCC_BROKERS.
func (a *App) Seeds() ([]string, error) {
	seeds := a.ExplicitSeeds()
	if len(seeds) == 0 {
		seeds = strings.FieldsFunc(a.getenv("RCC_BROKERS"), func(r rune) bool { return r == ',' || r == ' ' })
	}
	if len(seeds) == 0 {
		return nil, &UsageError{Err: fmt.Errorf("no broker address"), Hint: "give -b HOST:PORT or set RCC_BROKERS"}
	}
	return seeds, nil
}

// ExplicitSeeds are the addresses that the command line gives.
func (a *App) ExplicitSeeds() []string {
	if len(a.Brokers) > 0 {
		return a.Brokers
	}
	return a.Config.Brokers
}

func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// TerminalWidth is the width of a terminal, 80 for everything else.
func TerminalWidth(stream any) int {
	if f, ok := stream.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
			return width
		}
	}
	return 80
}
