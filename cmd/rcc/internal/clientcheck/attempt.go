package clientcheck

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/internal/clientcase"
)

// limits holds the times of a run.
type limits struct {
	start    time.Duration // until the first Fetch
	patience time.Duration // without progress
	settle   time.Duration // without progress in a first attempt, once the program waits or loops
	commit   time.Duration // for an automatic commit
	grace    time.Duration // after SIGINT
}

func newLimits(slow float64) limits {
	scale := func(d time.Duration) time.Duration { return time.Duration(float64(d) * slow) }
	return limits{
		start: scale(time.Minute), patience: scale(10 * time.Second), settle: scale(2 * time.Second),
		commit: scale(6 * time.Second), // clients commit every 5 s by default
		grace:  scale(5 * time.Second),
	}
}

const (
	checkInterval = 10 * time.Millisecond
	// bufferedSettleDivisor shortens limits.settle for a program that prints only when it stops.
	bufferedSettleDivisor = 10
)

// habits is how a program prints. The control case reveals it.
type habits struct {
	stderr   bool // the values are on stderr, and not on stdout
	buffered bool // they appear only when the program stops
	// The fewest and the most occurrences of a value:
	minCopies, copies int
	lines             int // the most lines from one value to the next
	markers           markerHabits
}

// ending is why an attempt ended.
type ending uint8

const (
	completed    ending = iota // the case has run its course
	exited                     // the program ended by itself
	neverFetched               // within limits.start
	noProgress                 // within limits.settle or limits.patience
	flooded                    // the output exceeded maxOutputBytes
	interrupted
)

// observation is the result of one attempt.
type observation struct {
	ending   ending
	activity activity
	values   printed // the stream with the values
	stdout   printed
	stderr   printed
	onStderr bool // values is stderr
	// partial holds the records that may only have been logged. They are not in values.counts.
	partial []clientcase.Record

	beforeRelease []clientcase.Record // printed before the second phase existed
	beforeStop    int                 // number of records printed before SIGINT
	responsive    bool                // for noProgress: it still sent requests in the second half of the wait
	outputBytes   int64               // of both streams

	// Set if the program exited:
	exitStatus string
	crashed    bool // with an error, and not by SIGKILL
	idle       bool // after it had waited at the end of the log for a while
}

// busyPrinting reports whether the program's output can explain its lack of progress. A client that
// fetches in the background seems to wait meanwhile. One that loops prints much because it loops.
func (o *observation) busyPrinting() bool {
	return o.ending == noProgress && o.outputBytes > heavyOutputBytes && !o.activity.looping()
}

// attempt is one run of the program on one case.
type attempt struct {
	*trial
	patient bool // it is the second

	broker         *broker
	stdout, stderr *output
	startedAt      time.Time
	seen           observation
}

// variable is a setting that a program gets as a placeholder and in its environment.
type variable struct{ name, value string }

func variables(c *clientcase.Case, address string) []variable {
	reset := "earliest"
	if c.Focus == clientcase.Latest {
		reset = "latest"
	}
	return []variable{{"bootstrap", address}, {"topic", topic}, {"group", group}, {"reset", reset}, {"offset", fmt.Sprint(c.Start)}}
}

func (v variable) env() string { return "RCC_" + strings.ToUpper(v.name) + "=" + v.value }

// expand fills in a command's placeholders, and returns the additions to its environment.
func expand(command []string, vars []variable) (argv, env []string) {
	var pairs []string
	for _, v := range vars {
		pairs = append(pairs, "{"+v.name+"}", v.value)
		env = append(env, v.env())
	}
	replacer := strings.NewReplacer(pairs...)
	for _, word := range command {
		argv = append(argv, replacer.Replace(word))
	}
	return argv, env
}

// startError is a failure to start the program.
type startError struct{ error }

func (e startError) Unwrap() error { return e.error }

// run runs the program until the case is decided. No process survives it.
func (a *attempt) run(ctx context.Context) (*observation, error) {
	err := ctx.Err()
	if err != nil {
		return nil, err
	}
	a.broker, err = startBroker(ctx, a.Case, a.recording)
	if err != nil {
		return nil, err
	}
	defer a.broker.close()
	a.stdout = newOutput(a.recording)
	a.stderr = newOutput(a.recording)
	unblock := make(chan struct{})
	stdout, stderr := a.streams(unblock)
	argv, env := expand(a.command, variables(a.Case, a.broker.address()))
	a.startedAt = time.Now()
	p, err := startProcess(argv, env, stdout, stderr)
	if err != nil {
		return nil, startError{err}
	}
	a.seen.ending = a.watch(ctx, p)
	a.seen.beforeStop = len(a.seen.values.counts)
	if a.Focus != clientcase.SlowHandler { // that case is about a crash
		p.interrupt(ctx, a.limits.grace)
	}
	p.kill()
	close(unblock)
	p.drain()
	a.observe()
	if a.seen.ending == exited {
		a.seen.exitStatus = p.cmd.ProcessState.String()
		a.seen.crashed = !p.cmd.ProcessState.Success() && !wasKilled(p.cmd.ProcessState)
	}
	return &a.seen, nil
}

// streams returns the program's stdout and stderr. A slow handler is one whose output is blocked.
func (a *attempt) streams(unblock chan struct{}) (stdout, stderr io.Writer) {
	switch {
	case a.Focus != clientcase.SlowHandler:
		return a.stdout, a.stderr
	case a.habits.stderr:
		return a.stdout, gate{a.stderr, unblock}
	default:
		return gate{a.stdout, unblock}, a.stderr
	}
}

func (a *attempt) observe() {
	a.seen.activity = a.broker.observe()
	a.seen.stdout = a.stdout.observe()
	a.seen.values = a.seen.stdout
	a.seen.stderr = a.stderr.observe()
	a.seen.outputBytes = a.stdout.size() + a.stderr.size()
	a.seen.onStderr = a.habits.stderr || a.Focus == clientcase.Control && !a.seen.stdout.hasOwnValues() && len(a.seen.stderr.counts) > 0
	if a.seen.onStderr {
		a.seen.values = a.seen.stderr
	}
	if a.habits.minCopies > 1 { // otherwise the program has no log of fetched records
		a.seen.partial = a.seen.values.setAside(a.mayBeOnlyLogged)
	}
}

// mayBeOnlyLogged reports whether a log of fetched records could explain all occurrences of a value.
func (a *attempt) mayBeOnlyLogged(r clientcase.Record, count int) bool {
	aborted := slices.Contains(a.recording.Partitions[r.Partition].Aborted, r.Offset)
	return count < a.habits.minCopies || aborted && a.seen.activity.partitions[r.Partition].servedAgain(r.Offset)
}

func (a *attempt) watch(ctx context.Context, p *process) ending {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return interrupted
		case <-p.exited:
			a.observe()
			a.seen.idle = a.seen.activity.waiting() && time.Since(a.seen.activity.progressAt) >= a.limits.settle/2
			return exited
		case <-ticker.C:
		}
		a.observe()
		if end, ended := a.step(time.Now()); ended {
			return end
		}
	}
}

// step releases the second phase or ends the attempt, if it is time to.
func (a *attempt) step(now time.Time) (end ending, ended bool) {
	activity := &a.seen.activity
	quiet := a.quiet(now)
	switch {
	case a.seen.outputBytes > maxOutputBytes:
		return flooded, true
	case !activity.started():
		return neverFetched, now.Sub(a.startedAt) >= a.limits.start
	case a.Focus == clientcase.SlowHandler:
		return completed, quiet >= a.limits.commit
	case a.awaitsCommit(activity, now):
		return 0, false
	case activity.held && activity.waiting():
		a.seen.beforeRelease = slices.Collect(maps.Keys(a.seen.values.counts))
		a.broker.release()
		return 0, false
	case a.isComplete():
		return completed, true
	}
	wait := a.patience()
	a.seen.responsive = now.Sub(activity.requestAt) < wait/2
	return noProgress, quiet >= wait
}

// patience returns how long to wait for progress. A second attempt always waits longer, so that a
// program that is only slow gets further in it.
func (a *attempt) patience() time.Duration {
	switch {
	case a.patient:
		return a.limits.patience
	case !a.seen.activity.waiting() && !a.seen.activity.looping():
		return a.limits.patience / 2
	case a.habits.buffered:
		return a.limits.settle / bufferedSettleDivisor
	default:
		return a.limits.settle
	}
}

// quiet returns the time since the last progress.
func (a *attempt) quiet(now time.Time) time.Duration {
	return min(now.Sub(a.seen.activity.progressAt), now.Sub(a.seen.values.progressAt))
}

// isComplete reports whether all expected records are printed, and no aborted one can follow.
func (a *attempt) isComplete() bool {
	if a.Focus == clientcase.FinalCommit && !a.seen.activity.waiting() {
		return false
	}
	if a.Focus == clientcase.Control { // a debug log can show all values before the handler does
		return false
	}
	return !a.seen.activity.held && len(a.missing(&a.seen)) == 0
}
