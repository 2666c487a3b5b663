package rcworker

import (
	"cmp"
	"context"
	"slices"
	"time"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker/internal/tracker"
)

const (
	reportInterval = time.Second
	// A problem of the consumer is logged once it has lasted problemDelay, and again after problemRepeat.
	problemDelay  = 5 * time.Second
	problemRepeat = time.Minute
	// Health locks every partition. So each partitionsPerReport delay the next check by another reportInterval, up to problemDelay.
	partitionsPerReport = 500
	// maxStuckLines limits the partitions of one report.
	maxStuckLines = 10
)

// reporter logs the problems that last, on a goroutine of its own.
type reporter struct{ w *Worker }

func (r *reporter) run(ctx context.Context) {
	w := r.w
	tick, stuck := time.NewTicker(reportInterval), time.NewTicker(w.cfg.StuckAfter/2)
	defer tick.Stop()
	defer stuck.Stop()
	loggedAt := make(map[rcconsumer.Cause]time.Time)
	limitLogs := r.newLimitLogs()
	var healthDue time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-stuck.C:
			r.logStuck()
		case now := <-tick.C:
			w.log.flush()
			for _, l := range limitLogs {
				r.logLimits(l, now)
			}
			if now.Before(healthDue) {
				continue
			}
			healthDue = now.Add(r.healthPause())
			health := w.clientHealth()
			w.engine.noteHealth(health)
			for _, reason := range health.Details {
				last := loggedAt[reason.Cause]
				if r.deservesWarning(reason) && (last.Before(reason.Since) || now.Sub(last) >= problemRepeat) {
					loggedAt[reason.Cause] = now
					w.log.warn("the consumer has a problem", "cause", string(reason.Cause), "detail", reason.Text)
				}
			}
		}
	}
}

func (r *reporter) healthPause() time.Duration {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	return min(time.Duration(r.w.tracker.Assigned())*reportInterval/partitionsPerReport, problemDelay)
}

func (r *reporter) deservesWarning(reason rcconsumer.Reason) bool {
	switch reason.Cause {
	case rcconsumer.CauseStarting: // a join can take long, and a dial without a response fails only after 10 s
		return reason.Age >= problemDelay && len(r.w.consumer.DiscoveredBrokers()) == 0
	case rcconsumer.CauseNotPolled: // the handlers are busy; logStuck names the slow ones
		return false
	default:
		return reason.Age >= problemDelay
	}
}

func (r *reporter) logStuck() {
	stuck := slices.DeleteFunc(r.w.Stats().Oldest, func(p Pending) bool { return p.Age < r.w.cfg.StuckAfter })
	for _, p := range stuck[:min(len(stuck), maxStuckLines)] {
		r.w.log.warn("a record is stuck in its handler", "topic", p.Topic, "partition", p.Partition, "offset", p.Offset,
			"age", p.Age.Round(time.Millisecond), "attempts", p.Attempts, "stuck_partitions", len(stuck))
	}
}

// limitLog reports the partitions that stay at a limit.
type limitLog struct {
	msg   string
	delay time.Duration
	list  func() []tracker.AtLimit  // needs Worker.mu
	due   map[tracker.Key]time.Time // the next line of each partition in the latest list
}

func (r *reporter) newLimitLogs() []*limitLog {
	w := r.w
	if !w.cfg.IsolateKeys {
		return nil
	}
	return []*limitLog{
		{msg: "a partition waits for the key of this record; to let other keys go on, raise the limit", delay: problemDelay, list: w.tracker.AtLimits},
		{
			msg:   "the unfinished keys of a partition do not fit the metadata of a commit, so its next owner will repeat records",
			delay: w.cfg.StuckAfter - reportInterval, list: w.tracker.Undescribed, // the list may be that late
		},
	}
}

func (r *reporter) logLimits(l *limitLog, now time.Time) {
	r.w.mu.Lock()
	blocked := l.list()
	r.w.mu.Unlock()
	due, lines := make(map[tracker.Key]time.Time, len(blocked)), 0
	for _, b := range blocked {
		due[b.Key] = cmp.Or(l.due[b.Key], now.Add(l.delay))
		if now.Before(due[b.Key]) || lines == maxStuckLines {
			continue
		}
		due[b.Key] = now.Add(problemRepeat)
		lines++
		r.w.log.warn(l.msg, "topic", b.Topic, "partition", b.Partition, "offset", b.Offset, "limit", b.Limit)
	}
	l.due = due
}
