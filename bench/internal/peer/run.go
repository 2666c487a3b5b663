package peer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/link"
)

const runTimeout = 2 * time.Minute

// Run describes one measurement.
type Run struct {
	Job     job.Job
	Want    checksum.Sum
	Send    func(context.Context) error // produces the records of a tailing job
	HeapMiB int                         // Go clients only
	Profile string                      // file for a Go client's CPU profile, or empty
	In      *link.Namespace             // where a new process starts
}

// Measure runs a job. It fails unless the count and checksum are as expected.
func (p *Peer) Measure(ctx context.Context, r Run) (report job.Report, err error) {
	if p.process == nil {
		started, err := start(slices.Concat(p.command, p.args(r)), r.In)
		if err != nil {
			return report, err
		}
		p.process = started
	}
	running := p.process
	ctx, cancel := context.WithTimeoutCause(ctx, runTimeout, fmt.Errorf("did not deliver %d records in %v", r.Job.Records, runTimeout))
	defer cancel()
	defer context.AfterFunc(ctx, running.kill)()
	if p.toolArgs != nil {
		report, err = running.observe()
	} else {
		report, err = running.exchange(ctx, r)
	}
	if err != nil || !p.Resident {
		p.Stop()
	}
	if err != nil {
		return report, fmt.Errorf("%w\n%s", cmp.Or(context.Cause(ctx), err), &running.stderr)
	}
	return report, report.Verify(r.Want)
}

func (p *Peer) args(r Run) []string {
	switch {
	case p.toolArgs != nil:
		return p.toolArgs(r.Job)
	case p.GoHeap:
		return []string{"-heap", strconv.Itoa(r.HeapMiB), "-cpuprofile", r.Profile, "-pollwait", r.Job.PollWait.String()}
	}
	return nil
}

// Stop ends the peer's process, if it has one.
func (p *Peer) Stop() {
	if p.process != nil {
		p.process.kill()
		_ = p.process.cmd.Wait() // reports the kill
		p.process = nil
	}
}
