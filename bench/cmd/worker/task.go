package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/rcworker"
)

// clients/parallel/Parallel.java repeats these constants, the task, the meter and the report.
const (
	concurrency = 256
	slowWait    = time.Second
	// commitWait lets a contestant commit the last outputs of a topic at its own pace.
	commitWait = 2 * time.Second
)

// load describes the handler, and what is asked of the contestant.
type load struct {
	wait        time.Duration
	slowEvery   int64 // each call with a multiple of this number takes slowWait
	failEvery   int64 // each call with a multiple of this number fails after its wait
	hangs       bool  // the first call lasts until the window ends
	byPartition bool
	stops       bool // the stop after the window is timed
	outputs     int  // for each input, in a transaction; 0 for a handler that writes nothing
	tenants     bool // see tenants.go
	badKeyFails bool
}

// task is the input of a contestant's process.
type task struct {
	brokers, topic, group string
	records               int64
	window                time.Duration
	pollSize              int // of kgo's session
	load
	progress io.Writer // gets a copy of the process's output, unless it is nil
}

// line ends with the derived names, for the JVM.
func (t task) line() string {
	return fmt.Sprintln(t.brokers, t.topic, t.group, t.records, int64(t.window), int64(t.wait), t.slowEvery, t.failEvery, t.hangs, t.byPartition, t.stops,
		t.outputs, t.pollSize, t.tenants, t.badKeyFails, t.outputTopic(), t.transactionalID())
}

func readTask(in io.Reader) (t task, err error) {
	_, err = fmt.Fscan(in, &t.brokers, &t.topic, &t.group, &t.records, &t.window, &t.wait, &t.slowEvery, &t.failEvery, &t.hangs, &t.byPartition, &t.stops,
		&t.outputs, &t.pollSize, &t.tenants, &t.badKeyFails)
	return t, err
}

// report is the output of a contestant's process, in JSON.
type report struct {
	Start         time.Time // of the window
	Records       int64     // that finished in the window
	Wall, CPU     time.Duration
	MeanWait      time.Duration // of the calls that are neither slow nor hanging
	PeakKiB       int64         // from the start of the process to the end of the window
	Stop          time.Duration
	DrainTimedOut bool
}

// microsPerRecord returns the CPU time for each finished record.
func (r report) microsPerRecord() float64 { return r.CPU.Seconds() * 1e6 / float64(r.Records) }

func (r report) stopText() string {
	text := fmt.Sprintf("%.1f", r.Stop.Seconds())
	if r.DrainTimedOut {
		text += ", timed out"
	}
	return text
}

// meter is the handler. Its window starts with the first call, and ends early with the topic's last record.
type meter struct {
	task
	begin                 sync.Once
	start                 time.Time
	startCPU              time.Duration
	begun, emptied, ended chan struct{}

	calls, finished, waits, waited atomic.Int64
}

var errCall = errors.New("the call has failed")

func (m *meter) handle(r *kgo.Record) error {
	m.begin.Do(func() {
		m.startCPU = usage.CPU()
		m.start = time.Now()
		close(m.begun)
	})
	if m.wait > 0 {
		call := m.calls.Add(1)
		m.pause(call)
		if m.failEvery > 0 && call%m.failEvery == 0 || m.badKeyFails && string(r.Key) == badKey {
			return errCall
		}
	}
	if m.tenants {
		fmt.Printf(handledPrefix+"%d %d\n", r.Partition, r.Offset)
	}
	if m.finished.Add(1) == m.records {
		close(m.emptied)
	}
	return nil
}

func (m *meter) pause(call int64) {
	switch {
	case m.hangs && call == 1:
		<-m.ended
	case m.slowEvery > 0 && call%m.slowEvery == 0:
		time.Sleep(slowWait)
	default:
		before := time.Now()
		time.Sleep(m.wait)
		m.waited.Add(int64(time.Since(before)))
		m.waits.Add(1)
	}
}

// measure runs a contestant for the window. It waits for the stop only if that is timed.
func (t task) measure(consume contestant) (report, error) {
	m := &meter{task: t, begun: make(chan struct{}), emptied: make(chan struct{}), ended: make(chan struct{})}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	returned := make(chan error, 1)
	go func() { returned <- consume(ctx, t, m.handle) }()
	select {
	case err := <-returned:
		return report{}, err
	case <-m.begun:
	}
	select {
	case err := <-returned:
		return report{}, err
	case <-m.emptied:
		if t.outputs > 0 {
			time.Sleep(commitWait)
		}
	case <-time.After(time.Until(m.start.Add(t.window))):
	}
	r := report{
		Start: m.start, Records: m.finished.Load(), Wall: time.Since(m.start), CPU: usage.CPU() - m.startCPU,
		MeanWait: time.Duration(m.waited.Load() / max(1, m.waits.Load())), PeakKiB: usage.PeakKiB(os.Getpid()),
	}
	close(m.ended)
	if !t.stops {
		return r, nil
	}
	stopping := time.Now()
	stop()
	err := <-returned
	r.Stop = time.Since(stopping)
	r.DrainTimedOut = errors.Is(err, rcworker.ErrDrainTimeout)
	if r.DrainTimedOut {
		return r, nil
	}
	return r, err
}
