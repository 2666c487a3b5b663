package rckafkago_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

type diffInvariant string

const (
	diffEnds                    diffInvariant = "ends whenever kafka-go does"
	diffLosesNothing            diffInvariant = "loses no message"
	diffCommitsAsFar            diffInvariant = "commits at least as far"
	diffCommitsOnlyAcknowledged diffInvariant = "commits only acknowledged messages"
	diffLogsDroppedCommits      diffInvariant = "logs a commit that it drops"
	diffReportsOutages          diffInvariant = "reports each outage that kafka-go reports"
	diffFailsOnlyInOutages      diffInvariant = "fails only in an outage or if kafka-go does"
	diffLogsLittle              diffInvariant = "logs a bounded number of lines"
)

type diffViolation struct {
	invariant diffInvariant
	step      int
	detail    string
}

func (v diffViolation) String() string {
	return fmt.Sprintf("step %d violates %q: %s", v.step, v.invariant, v.detail)
}

// diffViolations holds the first violation of each invariant.
type diffViolations map[diffInvariant]diffViolation

func (v diffViolations) add(invariant diffInvariant, step int, format string, args ...any) {
	if _, ok := v[invariant]; !ok {
		v[invariant] = diffViolation{invariant, step, fmt.Sprintf(format, args...)}
	}
}

// diffComparison is the outcome of running a program with both readers.
type diffComparison struct {
	program       *diffProgram
	control, ours *diffTrace
	violations    diffViolations
	covered       []string // kinds of configs, steps and comparisons
}

func diffCompare(p *diffProgram, control, ours *diffTrace) *diffComparison {
	c := &diffComparison{
		program: p, control: control, ours: ours,
		violations: maps.Clone(ours.violations), covered: append(p.kinds(), ours.covered...),
	}
	for step := range ours.results {
		c.checkEnd(step)
		c.checkCommits(step)
		c.checkErrors(step)
		c.checkLog(step)
	}
	for i, step := range p.steps {
		c.covered = append(c.covered, step.kinds()...)
		if outage, ok := step.(diffOutage); ok {
			c.checkReport(i+1, outage)
		}
	}
	return c
}

func (c *diffComparison) checkEnd(step int) {
	if c.control.results[step].ended && !c.ours.results[step].ended {
		c.violations.add(diffEnds, step, "still running after %v", c.ours.results[step].took)
	}
}

// checkCommits requires each acknowledgement to be committed when Close returns, and without a
// CommitInterval at once. That is at least as far as kafka-go commits, in whatever order the readers
// interleave partitions.
func (c *diffComparison) checkCommits(step int) {
	interval := c.program.config.CommitInterval
	closed := c.ours.closeAfter(step)
	for _, ack := range c.ours.results[step].lastAcks() {
		committed := c.ours.committedAtClose(step, ack.partition)
		if interval == 0 {
			committed = min(committed, c.ours.results[step].committed[ack.partition])
		}
		switch {
		case committed >= ack.offset:
			c.covered = append(c.covered, "compared: commit")
		case (ack.shared || c.joinsWhilePending(ack, closed)) && !slices.Contains(c.program.kept(), ack.partition):
			// kafka-go commits a partition that has moved, and can overwrite its new owner's offset.
			c.checkDropIsLogged(step, closed.step, ack)
		case interval > 0 && c.ours.nearOutage(ack.at, interval+time.Second) && !c.controlOutlastsOutage(step, ack):
			c.checkDropIsLogged(step, closed.step, ack)
		default:
			c.violations.add(diffCommitsAsFar, step, "%v is acknowledged up to %d, but committed at %d", ack.partition, ack.offset, committed)
		}
	}
}

// joinsWhilePending reports whether the other member joined while an outage could still hold back
// the interval commit of an acknowledgement.
func (c *diffComparison) joinsWhilePending(ack diffAck, closed diffClose) bool {
	interval := c.program.config.CommitInterval
	return interval > 0 && c.ours.nearOutage(ack.at, interval) && slices.ContainsFunc(c.ours.joins, func(at time.Time) bool {
		return !at.Before(ack.at) && at.Before(closed.at) && c.ours.nearOutage(at, 0)
	})
}

// controlOutlastsOutage reports whether kafka-go has committed a step's acknowledgements, and not
// by chance. Just before an outage, or with a Close soon after it, the phase of the interval and of
// the backoffs decides whether either reader commits.
func (c *diffComparison) controlOutlastsOutage(step int, ack diffAck) bool {
	if !c.ours.nearOutage(ack.at, 0) || c.ours.nearOutage(c.ours.closeAfter(step).at, 0) {
		return false
	}
	theirs := c.control.results[step].lastAcks()[ack.partition]
	return theirs.offset >= ack.offset && c.control.nearOutage(theirs.at, 0) &&
		c.control.committedAtClose(step, ack.partition) == theirs.offset // a higher one is that of a later step
}

// checkDropIsLogged requires a line that names the partition. It may be that of a slightly earlier
// commit, because the reader repeats a line at most every 10 s.
func (c *diffComparison) checkDropIsLogged(step, closeStep int, ack diffAck) {
	reportsDrop := func(line diffLine) bool {
		return ack.at.Sub(line.at) <= 10*time.Second && strings.HasPrefix(line.text, fmt.Sprintf("dropping a commit of %v ", ack.partition))
	}
	for _, result := range c.ours.results[:closeStep+1] {
		if slices.ContainsFunc(result.logged, reportsDrop) {
			return
		}
	}
	c.violations.add(diffLogsDroppedCommits, step, "offset %d of %v is neither committed nor logged", ack.offset, ack.partition)
}

func (c *diffComparison) checkErrors(step int) {
	for _, failure := range c.ours.results[step].failures {
		if !c.ours.nearOutage(failure.at, 0) && len(c.control.results[step].failures) == 0 {
			c.violations.add(diffFailsOnlyInOutages, step, "%v", failure.err)
		}
	}
}

// checkLog allows a few lines for each step, and one for each second.
func (c *diffComparison) checkLog(step int) {
	result := c.ours.results[step]
	if limit := 20 + int(result.took.Seconds()); len(result.logged) > limit {
		c.violations.add(diffLogsLittle, step, "%d lines in %v", len(result.logged), result.took)
	}
}

// checkReport requires an error if kafka-go returns one, and an error or a log line if kafka-go
// logs one. Ours may outwait an outage that ends within its attempts and a request timeout:
// kafka-go fails a commit after half a second, whatever MaxAttempts is.
func (c *diffComparison) checkReport(step int, outage diffOutage) {
	config := &c.program.config
	backoff := cmp.Or(config.ReadBackoffMax, time.Second)
	if c.program.hasGroup() {
		backoff = max(backoff, cmp.Or(config.JoinGroupBackoff, 5*time.Second))
	}
	allowance := time.Duration(cmp.Or(config.MaxAttempts, 3)) * backoff
	if outage.fault == diffSilent {
		allowance += time.Minute
	} else {
		allowance += 30 * time.Second
	}
	control, ours := c.control.results[step], c.ours.results[step]
	if !ours.waited || outage.duration < allowance {
		return
	}
	// kafka-go queues the errors of its fetches, so early ones may belong to the previous outage.
	// A member without a coordinator may fail just one commit, and then wait.
	lacksCoordinator := c.program.hasGroup() && outage.scope != diffLeader
	reported := slices.ContainsFunc(control.failures, func(f diffFailure) bool {
		return lacksCoordinator || f.at.After(control.began.Add(control.took-outage.duration/2))
	})
	switch {
	case reported && len(ours.failures) == 0:
		c.violations.add(diffReportsOutages, step, "no error in %v", outage.duration)
	case reported:
		c.covered = append(c.covered, "compared: error in an outage")
	case len(control.logged) > 0 && len(ours.logged)+len(ours.failures) == 0:
		c.violations.add(diffReportsOutages, step, "no log line in %v", outage.duration)
	}
}
