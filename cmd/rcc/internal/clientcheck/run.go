// Package clientcheck implements rcc check client. It replays Kafka's responses to a consumer
// program, and compares the program's output with the log.
//
// A failure needs proof. An aborted record in the output is proof. Anything that load could explain
// must recur at the same record in a second attempt, which runs alone and waits longer. A pass
// needs proof too, that the program's way of printing would have shown the fault.
package clientcheck

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
)

// SuiteVersion changes when a case is added or a requirement changes.
const SuiteVersion = "client-2"

// DefaultParallel is the default of [Config.Parallel]. Programs mostly wait.
const DefaultParallel = 6

// Config describes a run.
type Config struct {
	Command  []string           // with placeholders
	Cases    []*clientcase.Case // the control case runs in any case
	Parallel int
	Slow     float64 // multiplies all timeouts

	// Observe receives each result when it is final. Calls do not overlap.
	Observe func(*conformance.Result)
}

// run is the state of [Run].
type run struct {
	Config

	mu      sync.Mutex
	report  *conformance.Report
	program *checkreport.Program
}

// Run checks a program. If ctx ends, the remaining cases are inconclusive.
func Run(ctx context.Context, config Config) (*conformance.Report, *checkreport.Program, error) {
	trials, err := newTrials(&config)
	if err != nil {
		return nil, nil, err
	}
	r := &run{
		Config: config,
		report: &conformance.Report{
			Schema: conformance.ReportSchema, Suite: SuiteVersion, RunID: conformance.NewRunID(), Started: time.Now().UTC(),
			Under: conformance.Conditions{Slow: config.Slow, Parallel: config.Parallel}, Judged: map[string]int{},
		},
		program: &checkreport.Program{Command: config.Command, Kafka: trials[0].recording.Kafka, Stdout: map[string][]string{}, Stderr: map[string][]string{}, Leaked: map[string][]string{}},
	}
	control, rest := trials[0], trials[1:]
	if r.runControl(ctx, control) {
		h := control.learnHabits()
		if slices.ContainsFunc(rest, func(t *trial) bool { return t.Focus == clientcase.Markers }) {
			probe, err := newMarkerProbe(control, h)
			if err != nil {
				return nil, nil, err
			}
			h.markers = probe.learnMarkerHabits(ctx)
		}
		r.runCases(ctx, rest, h)
	} else {
		r.program.Hint = control.controlHint()
		for _, t := range rest {
			r.report.Results = append(r.report.Results, skippedForControl(t.Case))
		}
	}
	slices.SortFunc(r.report.Results, func(a, b conformance.Result) int { return strings.Compare(a.ID, b.ID) })
	r.report.Duration = time.Since(r.report.Started)
	return r.report, r.program, nil
}

// newTrials returns a trial for the control case, and one for each other selected case.
func newTrials(config *Config) (trials []*trial, err error) {
	for _, c := range clientcase.All() {
		if c.Focus != clientcase.Control && !slices.Contains(config.Cases, c) {
			continue
		}
		recording, err := c.Recording()
		if err != nil {
			return nil, err
		}
		trials = append(trials, &trial{Case: c, recording: recording, command: config.Command, limits: newLimits(config.Slow)})
	}
	return trials, nil
}

// runControl reports whether the program works without transactions.
func (r *run) runControl(ctx context.Context, t *trial) bool {
	t.try(ctx)
	if t.needsSecondAttempt() && t.last().ending == noProgress { // nothing ran beside it, so only patience can help
		t.try(ctx)
	}
	return r.finish(t) == conformance.Pass
}

func (r *run) runCases(ctx context.Context, trials []*trial, h habits) {
	queue := make(chan *trial, len(trials))
	for _, slow := range []bool{true, false} { // the cases that wait for a commit start first
		for _, t := range trials {
			if waitsForCommit(t.Case) == slow {
				t.habits = h
				queue <- t
			}
		}
	}
	close(queue)
	var workers sync.WaitGroup
	for range min(r.Parallel, len(trials)) {
		workers.Go(func() {
			for t := range queue {
				t.try(ctx)
				if !t.needsSecondAttempt() {
					r.finish(t)
				}
			}
		})
	}
	workers.Wait()
	for _, t := range trials {
		if t.needsSecondAttempt() {
			t.try(ctx)
			r.finish(t)
		}
	}
}

// finish adds a trial's result to the report.
func (r *run) finish(t *trial) conformance.Outcome {
	result := t.result()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Results = append(r.report.Results, result)
	if t.err == nil && t.last().activity.uncommitted {
		r.program.ReadUncommitted = true
		r.program.Hint = uncommittedHint
	}
	if len(result.Findings) > 0 {
		r.program.Stderr[t.ID] = t.last().stderr.lastLines()
	}
	if len(result.Findings) > 0 && t.needsStdout() {
		r.program.Stdout[t.ID] = t.last().stdout.lastLines()
	}
	if result.Outcome == conformance.Fail || result.Outcome == conformance.Warn {
		if lines := t.leakLines(); lines != nil {
			r.program.Leaked[t.ID] = lines
		}
	}
	if result.Cause != conformance.CauseInterrupted {
		r.Observe(&result)
	}
	return result.Outcome
}

func skippedForControl(c *clientcase.Case) conformance.Result {
	r := newResult(c)
	r.Outcome = conformance.Skip
	r.Reason = checkreport.ReasonNoControl
	return r
}
