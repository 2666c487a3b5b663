package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/escape"
)

// runProgress displays the progress of a run: a bar per family on a terminal,
// and otherwise a line per finished scenario.
type runProgress struct {
	app      *cli.App
	terms    conformance.Terms
	mode     progressMode
	interval time.Duration // time between updates
	update   func()        // nil disables periodic updates
	stop     chan struct{}
	stopped  chan struct{}

	mu       sync.Mutex
	closed   bool
	stopping bool
	families []*familyProgress
	started  time.Time
	drawn    int // number of lines to erase before the next draw
}

type progressMode int

const (
	noProgress   progressMode = iota
	lineProgress              // a line per scenario on stdout
	treeProgress              // a bar per family on stderr
)

type familyProgress struct {
	letter               string
	total, ended, failed int
	running              []string
}

const (
	// redrawInterval applies when stderr is a terminal.
	redrawInterval = 200 * time.Millisecond
	// logInterval is the time between status lines when stderr is not a terminal.
	logInterval = time.Minute
	// coordinatorStartTime lets a new cluster create its internal topics.
	coordinatorStartTime = 10 * time.Second
)

func newRunProgress(a *cli.App, outline *conformance.Examination, terms conformance.Terms) *runProgress {
	p := &runProgress{app: a, terms: terms, started: time.Now()}
	switch {
	case cli.IsTerminal(a.Stderr) && !a.Quiet:
		p.mode = treeProgress
		p.interval = redrawInterval
		p.update = p.draw
	case !a.WantJSON():
		p.mode = lineProgress
	}
	if p.update == nil && !a.Quiet {
		p.interval = logInterval
		p.update = p.logStatus
	}
	for _, scenario := range outline.Scenarios {
		p.family(scenario.Family()).total++
	}
	return p
}

// printsResults reports whether each result is printed as its scenario finishes.
func (p *runProgress) printsResults() bool { return p.mode == lineProgress }

func (p *runProgress) family(letter string) *familyProgress {
	for _, f := range p.families {
		if f.letter == letter {
			return f
		}
	}
	f := &familyProgress{letter: letter}
	p.families = append(p.families, f)
	return f
}

// observe records that a scenario started or finished.
func (p *runProgress) observe(e conformance.Event) {
	if p.mode == lineProgress && e.Result != nil && e.Result.Reason != conformance.ReasonFailFast {
		printResult(p.app, p.terms, e.Result)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.family(e.Scenario.Family())
	if e.Result == nil {
		f.running = append(f.running, e.Scenario.ID)
		return
	}
	f.ended++
	if e.Result.Outcome == conformance.Fail {
		f.failed++
	}
	for i, id := range f.running {
		if id == e.Scenario.ID {
			f.running = append(f.running[:i], f.running[i+1:]...)
			break
		}
	}
}

func printResult(a *cli.App, terms conformance.Terms, r *conformance.Result) {
	line := checkreport.ResultLine(r, checkreport.KnownFailingNote(terms, r), checkreport.Style{Color: a.UseColor(a.Stdout)})
	_, _ = io.WriteString(a.Stdout, strings.TrimPrefix(line, "   ")+"\n") // publish detects a broken stdout
}

// start starts the periodic updates.
func (p *runProgress) start() {
	if p.update == nil {
		return
	}
	p.stop = make(chan struct{})
	p.stopped = make(chan struct{})
	if p.mode == treeProgress {
		p.draw()
	}
	go func() {
		defer close(p.stopped)
		tick := time.NewTicker(p.interval)
		defer tick.Stop()
		for {
			select {
			case <-p.stop:
				return
			case <-tick.C:
				p.update()
			}
		}
	}()
}

// explainWait reports a missing coordinator, for which a run waits a minute before its first scenario.
func (p *runProgress) explainWait(ctx context.Context, config conformance.Config) {
	if !contexts.Sleep(ctx, coordinatorStartTime) {
		return
	}
	admin, err := kadm.NewOptClient(config.Options...)
	if err != nil {
		return
	}
	defer admin.Close()
	key := config.Prefix() + "first"
	err = errors.Join(admin.FindTxnCoordinators(ctx, key).Error(), admin.FindGroupCoordinators(ctx, key).Error())
	p.mu.Lock()
	defer p.mu.Unlock()
	p.erase()
	p.app.WarnNoCoordinator(err)
}

// close stops the updates and erases the progress bars.
func (p *runProgress) close() {
	if p.stop != nil {
		close(p.stop)
		<-p.stopped
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.erase()
}

// interrupted shows that the run is stopping, because cleanup can take a while.
func (p *runProgress) interrupted() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopping = true
	if p.mode != treeProgress && !p.closed {
		p.app.Infof("stopping and cleaning up")
	}
}

func (p *runProgress) erase() {
	if p.drawn > 0 {
		_, _ = fmt.Fprintf(p.app.Stderr, "\x1b[%dA\x1b[J", p.drawn)
	}
	p.drawn = 0
}

func (p *runProgress) draw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	width := cli.TerminalWidth(p.app.Stderr) - 1
	var b strings.Builder
	lines := 0
	for _, f := range p.families {
		b.WriteString(truncate(f.line(), width) + "\n")
		lines++
	}
	b.WriteString(truncate(p.status(), width) + "\n")
	p.erase()
	_, _ = io.WriteString(p.app.Stderr, b.String())
	p.drawn = lines + 1
}

func (p *runProgress) logStatus() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.app.Infof("%s", p.status())
}

func (p *runProgress) status() string {
	ended, total := 0, 0
	for _, f := range p.families {
		ended += f.ended
		total += f.total
	}
	label := "scenarios"
	if ended == total || p.stopping {
		label = "scenarios; cleaning up"
	}
	return fmt.Sprintf("%d of %d %s, %s", ended, total, label, checkreport.Seconds(time.Since(p.started)))
}

// barCells is the width of a family's bar.
const barCells = 12

func (f *familyProgress) line() string {
	full := 0
	if f.total > 0 {
		full = barCells * f.ended / f.total
	}
	bar := strings.Repeat("#", full) + strings.Repeat(".", barCells-full)
	line := fmt.Sprintf("%s  %-26s %s %3d/%d", f.letter, conformance.FamilyName(f.letter), bar, f.ended, f.total)
	if f.failed > 0 {
		line += fmt.Sprintf("  %d FAIL", f.failed)
	}
	if len(f.running) > 0 {
		line += "  " + escape.Printable(strings.Join(f.running, " "))
	}
	return line
}

func truncate(text string, width int) string {
	if utf8.RuneCountInString(text) <= width {
		return text
	}
	return string([]rune(text)[:max(0, width-4)]) + " ..."
}
