package check

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/picture"
)

// runProgress shows a run while it goes on: a tree by family that is drawn
// anew on a terminal, or a line for each scenario that has ended.
type runProgress struct {
	app      *cli.App
	terms    conformance.Terms
	mode     progressMode
	interval time.Duration // between what is told
	update   func()        // nil: nothing
	stop     chan struct{}
	stopped  chan struct{}

	mu       sync.Mutex
	closed   bool
	stopping bool
	families []*familyProgress
	started  time.Time
	drawn    int // lines on the terminal
}

type progressMode int

const (
	noProgress   progressMode = iota
	lineProgress              // on stdout
	treeProgress              // on the terminal behind stderr
)

// familyProgress counts one family.
type familyProgress struct {
	letter               string
	total, ended, failed int
	running              []string
}

const (
	// redrawInterval is how often the tree is drawn.
	redrawInterval = 200 * time.Millisecond
	// logInterval is how often a line tells how far the run is, where there is no tree.
	logInterval = time.Minute
)

func newRunProgress(a *cli.App, outline *conformance.Examination, terms conformance.Terms) *runProgress {
	p := &runProgress{app: a, terms: terms, started: time.Now()}
	switch {
	case cli.IsTerminal(a.Stderr) && !a.Quiet:
		p.mode, p.interval, p.update = treeProgress, redrawInterval, p.draw
	case !a.WantJSON():
		p.mode = lineProgress
	}
	if p.update == nil && !a.Quiet {
		p.interval, p.update = logInterval, p.logStatus
	}
	for _, x := range outline.Scenarios {
		p.family(x.Family()).total++
	}
	return p
}

// printsResults reports whether each scenario's line is out already.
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

// observe takes a step of the run.
func (p *runProgress) observe(e conformance.Event) {
	if p.mode == lineProgress && e.Result != nil {
		line := checkreport.ResultLine(e.Result, checkreport.KnownFailingNote(p.terms, e.Result), checkreport.Style{Color: p.app.UseColor(p.app.Stdout)})
		_, _ = io.WriteString(p.app.Stdout, strings.TrimPrefix(line, "   ")+"\n") // the report tells a broken output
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

// start begins to tell.
func (p *runProgress) start() {
	if p.update == nil {
		return
	}
	p.stop, p.stopped = make(chan struct{}), make(chan struct{})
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

// close takes the tree off the terminal.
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

// interrupted tells that the run is being stopped, which may take a moment.
func (p *runProgress) interrupted() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopping = true
	if p.mode != treeProgress && !p.closed {
		p.app.Infof("stopping: what the run made is being removed")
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

// logStatus tells how far the run is in one line.
func (p *runProgress) logStatus() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.app.Infof("%s", p.status())
}

func (p *runProgress) status() string {
	ended, total := 0, 0
	for _, f := range p.families {
		ended, total = ended+f.ended, total+f.total
	}
	label := "scenarios"
	if ended == total || p.stopping {
		label = "scenarios; removing what the run made"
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
		line += "  " + picture.Printable(strings.Join(f.running, " "))
	}
	return line
}

// truncate shortens a text to a width.
func truncate(text string, width int) string {
	if utf8.RuneCountInString(text) <= width {
		return text
	}
	return string([]rune(text)[:max(0, width-4)]) + " ..."
}
