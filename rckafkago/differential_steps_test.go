package rckafkago_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/segmentio/kafka-go"
)

type diffProduce struct{ count int }

func (s diffProduce) String() string {
	return fmt.Sprintf("produce %d messages to each partition", s.count)
}

func (diffProduce) kinds() []string { return []string{"produce"} }

func (s diffProduce) take(r *diffRun) bool {
	r.produce(s.count)
	return true
}

type diffSleep struct{ duration time.Duration }

func (s diffSleep) String() string { return fmt.Sprint("sleep for ", s.duration) }

func (diffSleep) kinds() []string { return []string{"sleep"} }

func (s diffSleep) take(*diffRun) bool {
	time.Sleep(s.duration)
	return true
}

type diffRestart struct{}

func (diffRestart) String() string { return "Close, and open a new reader" }

func (diffRestart) kinds() []string { return []string{"restart"} }

func (diffRestart) take(r *diffRun) bool {
	ended := r.close()
	return r.open() && ended
}

type diffCall string

const (
	diffFetchMessage diffCall = "FetchMessage"
	diffReadMessage  diffCall = "ReadMessage"
)

// diffConsume receives messages until it has caught up.
type diffConsume struct {
	call diffCall
	most int // 0 is no limit
}

func (s diffConsume) String() string {
	if s.most == 0 {
		return fmt.Sprintf("%s to the end", s.call)
	}
	return fmt.Sprintf("%s up to %d times", s.call, s.most)
}

func (s diffConsume) kinds() []string { return []string{string(s.call)} }

func (s diffConsume) take(r *diffRun) bool {
	ctx, cancel := r.stepContext()
	defer cancel()
	for count := 0; !r.caughtUp() && (s.most == 0 || count < s.most); {
		if ctx.Err() != nil {
			r.violate(diffLosesNothing, "waits at %v, but the partitions end at %v", r.next, r.ends)
			return false
		}
		if r.receive(ctx, s.call) {
			count++
		}
	}
	return true
}

type diffCommitStyle string

const (
	diffTogether     diffCommitStyle = "in one call"
	diffOlderHalf    diffCommitStyle = "but only the older half"
	diffNewestFirst  diffCommitStyle = "newest first"
	diffConcurrently diffCommitStyle = "concurrently"
)

var diffCommitStyles = []diffCommitStyle{diffTogether, diffOlderHalf, diffNewestFirst, diffConcurrently}

// diffCommit acknowledges the fetched messages, however long ago they were fetched.
type diffCommit struct{ style diffCommitStyle }

func (s diffCommit) String() string { return "commit the fetched messages " + string(s.style) }

func (s diffCommit) kinds() []string { return []string{"commit " + string(s.style)} }

func (s diffCommit) take(r *diffRun) bool {
	ctx, cancel := r.stepContext()
	defer cancel()
	count := len(r.fetched)
	if s.style == diffOlderHalf {
		count /= 2
	}
	messages := r.fetched[:count]
	r.fetched = r.fetched[count:]
	if count == 0 {
		return true
	}
	if s.style == diffTogether || s.style == diffOlderHalf {
		return r.commit(ctx, messages...)
	}
	const calls = 8
	var workers sync.WaitGroup
	var hangs atomic.Bool
	slices.Reverse(messages)
	for chunk := range slices.Chunk(messages, (count+calls-1)/calls) {
		workers.Go(func() {
			if !r.commit(ctx, chunk...) {
				hangs.Store(true)
			}
		})
		if s.style == diffNewestFirst {
			workers.Wait()
		}
	}
	workers.Wait()
	return !hangs.Load()
}

type diffSeekTarget string

const (
	diffToOffset  diffSeekTarget = "an offset"
	diffToTime    diffSeekTarget = "a time"
	diffToFirst   diffSeekTarget = "FirstOffset"
	diffToLast    diffSeekTarget = "LastOffset"
	diffBeyondEnd diffSeekTarget = "beyond the end"
)

var diffSeekTargets = []diffSeekTarget{diffToOffset, diffToTime, diffToFirst, diffToLast, diffBeyondEnd}

type diffSeek struct {
	target  diffSeekTarget
	percent int // of the log, for an offset or a time
}

func (s diffSeek) String() string {
	if s.target == diffToOffset || s.target == diffToTime {
		return fmt.Sprintf("seek to %s at %d %% of the log", s.target, s.percent)
	}
	return "seek to " + string(s.target)
}

func (s diffSeek) kinds() []string { return []string{"seek to " + string(s.target)} }

func (s diffSeek) take(r *diffRun) bool {
	ctx, cancel := r.stepContext()
	defer cancel()
	p := r.program.readable()[0]
	if r.ends[p] == 0 {
		r.produce(1)
	}
	next := r.ends[p] * int64(s.percent) / 100
	offset := next
	switch s.target {
	case diffToFirst:
		next = 0
		offset = kafka.FirstOffset
	case diffToLast:
		r.awaitCluster()
		defer r.resolveEnd()
		next = r.ends[p]
		offset = kafka.LastOffset
	case diffBeyondEnd:
		next = r.ends[p] + 3
		offset = next
	default:
	}
	synctest.Wait()                  // kafka-go races with the goroutine that its previous seek has started
	if offset == r.reader.Offset() { // neither reader moves then
		return true
	}
	seek := func() error { return r.reader.SetOffset(offset) }
	if s.target == diffToTime {
		seek = func() error { return r.reader.SetOffsetAt(ctx, diffEpoch.Add(time.Duration(offset)*time.Millisecond)) }
	}
	r.next[p] = next
	r.seekEnd = r.ends[p]
	return r.retry(ctx, seek)
}

type diffLagCall string

const (
	diffLag     diffLagCall = "Lag"
	diffReadLag diffLagCall = "ReadLag"
)

// diffLagLoop produces a few messages, and reads until the lag is 0.
type diffLagLoop struct {
	call      diffLagCall
	producing bool // a message is produced while each one is handled
}

func (s diffLagLoop) String() string {
	if s.producing {
		return fmt.Sprintf("read until %s is 0, with a producer as fast as the handler", s.call)
	}
	return fmt.Sprintf("read until %s is 0", s.call)
}

func (s diffLagLoop) kinds() []string { return []string{s.String()} }

func (s diffLagLoop) take(r *diffRun) bool {
	ctx, cancel := r.stepContext()
	defer cancel()
	p := r.program.readable()[0]
	r.produce(5 + int(max(0, r.next[p]-r.ends[p])))
	// A loop is endless if it gets this far beyond its backlog. Ours has the larger allowance, so
	// that a close result is no failure.
	last := r.ends[p] + 10
	if r.client == diffOurs && s.call == diffLag {
		last += r.ends[p] - r.next[p] + 100
	}
	for ctx.Err() == nil && r.next[p] < last {
		if !r.receive(ctx, diffReadMessage) {
			continue
		}
		if s.producing {
			r.produce(1)
			time.Sleep(diffHandling)
		}
		lag, known := r.reader.Lag(), r.seekEnd
		if s.call == diffReadLag {
			known = r.ends[p]
			if !r.retry(ctx, func() (err error) { lag, err = r.reader.ReadLag(ctx); return err }) {
				return false
			}
		}
		if lag == 0 {
			if r.next[p] < known {
				r.violate(diffLosesNothing, "%s is 0 at offset %d of %d", s.call, r.next[p], known)
			}
			return true
		}
	}
	return false
}

// diffRebalance makes the other member join, or leave if it has joined.
type diffRebalance struct{ wait bool }

func (s diffRebalance) String() string {
	if s.wait {
		return "another member joins or leaves; wait for the rebalance"
	}
	return "another member joins or leaves"
}

func (s diffRebalance) kinds() []string { return []string{s.String()} }

func (s diffRebalance) take(r *diffRun) bool {
	if r.peer == nil {
		r.shared = true
		r.join()
		r.trace.joins = append(r.trace.joins, time.Now())
		r.trace.covered = append(r.trace.covered, "join")
	} else {
		r.leave()
		r.trace.covered = append(r.trace.covered, "leave")
	}
	if !s.wait {
		return true
	}
	r.awaitCluster()
	ctx, cancel := r.stepContext()
	defer cancel()
	for stable := 0; stable < 2; { // the second time, the reader has seen its assignment
		time.Sleep(time.Second)
		switch {
		case ctx.Err() != nil:
			return false
		case r.isStable():
			stable++
		default:
			stable = 0
		}
	}
	r.shared = r.peer != nil
	return true
}

type diffScope string

const (
	diffCluster     diffScope = "the cluster"
	diffCoordinator diffScope = "the coordinator"
	diffLeader      diffScope = "a leader"
)

// diffActivity is what the application does during an outage.
type diffActivity string

const (
	diffFetching   diffActivity = "calls FetchMessage"
	diffReading    diffActivity = "calls ReadMessage"
	diffCommitting diffActivity = "commits the fetched messages"
	diffClosing    diffActivity = "closes the reader, and opens one afterwards"
	diffContinuing diffActivity = "takes the next steps"
)

// diffLongOutage outlasts a session and every reader's attempts.
const diffLongOutage = 150 * time.Second

type diffOutage struct {
	fault     diffFault
	scope     diffScope
	partition diffPartition // whose leader fails
	duration  time.Duration
	activity  diffActivity
}

func (s diffOutage) String() string {
	scope := string(s.scope)
	if s.scope == diffLeader {
		scope = fmt.Sprint("the leader of ", s.partition)
	}
	return fmt.Sprintf("%s is %s for %v, while the application %s", scope, s.fault, s.duration, s.activity)
}

func (s diffOutage) kinds() []string {
	length := "short"
	if s.duration == diffLongOutage {
		length = "long"
	}
	return []string{"outage: " + length, "outage: " + string(s.fault), "outage: " + string(s.scope), "outage: " + string(s.activity)}
}

func (s diffOutage) take(r *diffRun) bool {
	ctx, cancel := context.WithDeadline(r.t.Context(), s.begin(r))
	defer cancel()
	ended := true
	switch s.activity {
	case diffContinuing:
		return true
	case diffFetching, diffReading:
		call := diffFetchMessage
		if s.activity == diffReading {
			call = diffReadMessage
		}
		for ctx.Err() == nil {
			r.receive(ctx, call)
		}
		r.record(func(result *diffResult) { result.waited = true })
	case diffCommitting:
		if len(r.fetched) > 0 && !r.commit(ctx, r.fetched...) {
			r.record(func(result *diffResult) { result.waited = true })
		} else {
			r.fetched = nil
		}
	case diffClosing:
		ended = r.close()
		defer r.open()
	}
	r.awaitCluster()
	return ended
}

// begin starts the outage after the previous one, and schedules its end.
func (s diffOutage) begin(r *diffRun) (end time.Time) {
	r.awaitCluster()
	addresses := r.Addrs()
	switch s.scope {
	case diffCoordinator:
		addresses = []string{addresses[r.coordinator()]}
	case diffLeader:
		addresses = []string{addresses[r.leader(s.partition)]}
	case diffCluster:
	}
	synctest.Wait() // for kafka-go's heartbeats and commits; see diffNetwork
	r.network.fail(s.fault, addresses)
	time.AfterFunc(s.duration, r.network.restore)
	end = time.Now().Add(s.duration)
	r.trace.outages = append(r.trace.outages, diffPeriod{time.Now(), end})
	return end
}
