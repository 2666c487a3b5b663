package rckafkago

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

const (
	watchInterval = 5 * time.Second
	// minProblemAge keeps routine events, such as a change of leader, out of the log.
	minProblemAge = 10 * time.Second
	// remindInterval is how often a lasting problem is logged again.
	remindInterval = 5 * time.Minute
	// blockedTimeout limits the search for a blocking transaction, of which a confirmation takes 5 s.
	blockedTimeout = 10 * time.Second
	// maxNamedTransactions limits the log lines for one report of blocked partitions.
	maxNamedTransactions = 10
)

// stallCauses are the problems that keep a partition from being fetched, and for which kafka-go
// returns an error.
var stallCauses = []rcconsumer.Cause{
	rcconsumer.CauseUnreachable, rcconsumer.CauseBroker, rcconsumer.CauseLeader, rcconsumer.CauseFetch,
	rcconsumer.CauseListOffsets, rcconsumer.CauseLate,
}

// watchdog reports the problems that the consumer retries or waits for, because a kafka-go program
// does not call Health. It logs those that last, and makes a stalled partition an error.
type watchdog struct {
	reader   *Reader
	consumer *rcconsumer.Consumer
	monitor  *monitor

	logged     map[rcconsumer.Cause]loggedProblem // only current problems
	staleSince time.Time                          // on the monitor's clock; zero unless the previous check found a stall
	reportedAt time.Time                          // of the latest stall
	tail       tailWait
}

type loggedProblem struct {
	at    time.Time
	count int
}

// tailWait is a series of checks that found a read waiting after a tail.
type tailWait struct {
	since    time.Time // zero if the latest check did not
	offset   int64     // of Stats; a new one starts another series
	isLogged bool      // for any series
}

func newWatchdog(r *Reader) *watchdog {
	return &watchdog{reader: r, consumer: r.consumer, monitor: r.monitor}
}

func (w *watchdog) run(ctx context.Context) {
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		problems := w.consumer.Health().Details
		w.checkStall(problems, time.Now())
		if w.monitor.logger.Level() != kgo.LogLevelNone {
			w.log(ctx, problems, time.Now())
			w.checkTail(time.Now())
		}
	}
}

// checkStall reports a partition that has had neither messages nor a response for longer than an
// election and the retries take. It takes two checks, because a new partition has no response yet.
// It also reports an unreachable broker that may keep a member from getting the metadata to join.
func (w *watchdog) checkStall(problems []rcconsumer.Reason, now time.Time) {
	limit := max(w.monitor.retryTime, electionTime)
	cause := slices.IndexFunc(problems, func(p rcconsumer.Reason) bool {
		return slices.Contains(stallCauses, p.Cause) && p.Age >= limit-watchInterval
	})
	stale := cause >= 0 && slices.ContainsFunc(w.consumer.Lag(), func(p rcconsumer.PartitionLag) bool {
		return p.OldestUnread <= 0 && now.Sub(p.UpdatedAt) >= limit-watchInterval
	})
	if cause >= 0 && problems[cause].Cause == rcconsumer.CauseBroker && w.monitor.beforeJoin.Load() {
		stale = true
	}
	switch clock := w.monitor.clock; {
	case !stale:
		w.monitor.clearStall()
		w.staleSince = time.Time{}
	case w.staleSince.IsZero():
		w.staleSince = clock.now()
	case max(clock.sinceSuspension(), clock.since(w.staleSince)) < limit: // the consumer's ages include the time asleep
	case now.Sub(w.reportedAt) >= limit:
		w.reportedAt = now
		w.monitor.reportStall(problems[cause].Text)
	}
}

// checkTail warns, once, of a read that has waited after a tail for minProblemAge.
func (w *watchdog) checkTail(now time.Time) {
	switch offset := w.monitor.offset.Load(); {
	case w.tail.isLogged:
	case !w.reader.waitsAfterTail():
		w.tail = tailWait{}
	case w.tail.since.IsZero() || offset != w.tail.offset:
		w.tail = tailWait{since: now, offset: offset}
	case now.Sub(w.tail.since) >= minProblemAge:
		w.tail.isLogged = true
		w.reader.warnOfTail()
	}
}

// log logs each lasting problem when it is new, has spread, or was last logged long ago.
func (w *watchdog) log(ctx context.Context, problems []rcconsumer.Reason, now time.Time) {
	previous := w.logged
	w.logged = map[rcconsumer.Cause]loggedProblem{}
	for _, p := range problems {
		blocked := p.Cause == rcconsumer.CauseBlocked // it has its own threshold
		if p.Cause == rcconsumer.CauseNotPolled || p.Age < minProblemAge && !blocked {
			continue
		}
		last := previous[p.Cause]
		if now.Sub(last.at) < remindInterval && !p.Since.After(last.at) && p.Count <= last.count {
			w.logged[p.Cause] = last
			continue
		}
		w.logged[p.Cause] = loggedProblem{at: now, count: p.Count}
		w.monitor.logger.Log(kgo.LogLevelWarn, p.Text)
		if blocked {
			w.nameTransactions(ctx)
		}
	}
}

// nameTransactions logs the transactions that block partitions, as far as the ACLs allow.
func (w *watchdog) nameTransactions(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, blockedTimeout)
	defer cancel()
	blocked, err := w.consumer.Blocked(limited)
	if err != nil && ctx.Err() == nil {
		w.monitor.logger.Log(kgo.LogLevelWarn, "cannot identify the blocking transactions", "err", err)
	}
	blockedAfter, _ := w.consumer.OptValue(rcconsumer.BlockedAfter).(time.Duration)
	blocked = slices.DeleteFunc(blocked, func(b rcconsumer.BlockedPartition) bool {
		return time.Since(b.Position.StableSince) < blockedAfter
	})
	for _, b := range blocked[:min(len(blocked), maxNamedTransactions)] {
		w.monitor.logger.Log(kgo.LogLevelWarn, b.String())
	}
}
