package kgocompare

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

var programs = flag.Uint64("programs", 0, "number of random programs; 0 lets the tier choose")

func programSeeds(t *testing.T) []uint64 {
	return testseed.Series(t, cmp.Or(*programs, kafkatest.ByTier[uint64](20, 30, 60)))
}

func TestMain(m *testing.M) {
	kafkatest.EnsureSynctests()
	rctest.Main(m)
}

// The intended differences from kgo. All other slack in the checks is for timing.
const (
	// Read-ahead opens up to this many connections to a broker.
	aheadConnections = 8
	// A resume cancels a long poll, so that the partition need not wait for it. That costs a
	// connection, at most this many times a second.
	interruptsPerSecond = 3
	// Commits also pass markers, aborted records and deleted ones; and auto-commit, also of marks, records
	// a start at the end. See checkCommits.
)

func TestRandomProgramsMatchKgo(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{"shares": 3, "delay": 20, "CaughtUp": 10, "commits": 10, "download": 50})
	for i, seed := range programSeeds(t) {
		t.Run(fmt.Sprint("program ", i), func(t *testing.T) {
			t.Parallel()
			defer testseed.Watch(t)()
			r := rand.New(rand.NewPCG(seed, 0))
			c := comparison{t: t, Case: coverage.NewCase(), workload: drawWorkload(r), program: drawProgram(r)}
			c.history = c.workload.history(r)
			t.Logf("%+v\n%+v", c.workload, c.program)
			c.run()
		})
	}
}

type comparison struct {
	t *testing.T
	*testseed.Case
	workload
	program
	history history

	want       [][]record // by partition
	ours, kgos outcome
}

func (c *comparison) run() {
	total := 0
	for _, l := range c.history {
		want := slices.DeleteFunc(slices.Clone(l.visible), func(r record) bool { return r.visibleAt == 0 && c.skipsBacklog() })
		c.want = append(c.want, want)
		total += len(want)
	}
	c.ours = c.program.run(c.t, c.workload, c.history, total, false)
	c.kgos = c.ours // without a control, the checks against the log remain
	if kgotest.IsTested() {
		c.kgos = c.program.run(c.t, c.workload, c.history, total, true)
	}
	assert.Subset(c.t, c.kgos.errors, c.ours.errors, "poll errors")
	if !c.checkRecords("the consumer", &c.ours) || !c.checkRecords("kgo", &c.kgos) {
		return
	}
	c.checkShares()
	c.checkDelay()
	c.checkCaughtUp()
	c.checkCommits()
	c.checkRequests()
	c.checkConnections()
	c.checkDownload()
}

func (c *comparison) checkRecords(name string, o *outcome) bool {
	got := make([][]int64, c.Partitions)
	for _, d := range o.deliveries {
		got[d.partition] = append(got[d.partition], d.offset)
	}
	for p, want := range c.want {
		if !slices.EqualFunc(want, got[p], func(r record, offset int64) bool { return r.offset == offset }) {
			c.t.Errorf("records: %s returned %d of partition %d, want %d", name, len(got[p]), p, len(want))
			return false
		}
	}
	return true
}

func compareOffset(r record, offset int64) int { return cmp.Compare(r.offset, offset) }

func (c *comparison) visibleAt(d delivery) time.Duration {
	want := c.want[d.partition]
	i, _ := slices.BinarySearchFunc(want, d.offset, compareOffset)
	return want[i].visibleAt
}

// decodedAheadBytes is the size of the compressed records that polls finish before another turn.
const decodedAheadBytes = 256 << 10

// iteratorTurnBytes is the size of a turn of Records.
const iteratorTurnBytes = 1 << 20

// checkShares requires half of an equal share for each partition, for as long as it has a backlog.
// All records have one size. Each other partition may be a turn ahead.
func (c *comparison) checkShares() {
	limitedByFetching := c.PollRecords == 0 || c.MaxBytes > 0 || c.PartitionBytes > 0 || c.BufferBytes > 0 || c.PerPoll+c.PerRecord == 0
	if !c.Applies("shares", !limitedByFetching && len(c.ours.deliveries) > 0) {
		return
	}
	var active, turns int64
	backlog := make([]int64, c.Partitions)
	for p, want := range c.want {
		backlog[p] = int64(len(slices.DeleteFunc(slices.Clone(want), func(r record) bool { return r.visibleAt > 0 })))
		if len(want) > 0 {
			active++
			turns += max(int64(c.PollRecords), c.history[p].batchRecords)
			if c.Look == lookEachRecord {
				turns += int64(iteratorTurnBytes / c.RecordBytes)
			}
			if c.history[p].codec != batchtest.None {
				turns += int64(decodedAheadBytes / c.RecordBytes)
			}
		}
	}
	turns *= 2 // live partitions get up to as much during those turns
	allArrived := c.ours.deliveries[0].at + 3*c.RoundTrip
	var total int64
	got := make([]int64, c.Partitions)
	for _, d := range c.ours.deliveries {
		p := d.partition
		if got[p] < backlog[p] && got[p] < (total-turns)/active/2 {
			c.t.Errorf("shares: partition %d got %d of %d records, among %d partitions", p, got[p], total, active)
			return
		}
		got[p]++
		if allArrived < d.at && d.at < window {
			total++
		}
	}
}

// largeResponseBytes is the size from which a poll returns only one response of a partition.
const largeResponseBytes = 256 << 10

// checkDelay compares the mean delay of the records, each up to the end of the window.
func (c *comparison) checkDelay() {
	if c.BufferBytes > 0 { // kgo buffers more
		return
	}
	if burst := float64(c.Rate*c.RecordBytes) * c.Burst.Seconds(); c.Pause == pauseAndPoll && burst >= largeResponseBytes {
		return // each poll takes longer than the time between two bursts
	}
	c.Applies("delay", true)
	meanDelay := func(o *outcome) (sum time.Duration) {
		for _, d := range o.deliveries {
			sum += max(0, min(d.handledAt, window)-c.visibleAt(d))
		}
		return sum / time.Duration(max(1, len(o.deliveries)))
	}
	ours, kgos := meanDelay(&c.ours), meanDelay(&c.kgos)
	slack := c.PerPoll + 3*c.RoundTrip + pollSleep
	if c.Pause == pauseAndPoll {
		slack += pausedWork
	}
	if ours > kgos*5/4+slack {
		c.t.Errorf("delay: %v, and %v with kgo", ours, kgos)
	}
}

// checkCaughtUp requires that no loop ends early or hangs. CaughtUp may omit only the records that were
// in flight, and must be true at the final end offset, because the loop gets no other chance to ask.
func (c *comparison) checkCaughtUp() {
	if c.Look == lookAtTheEnd && !c.ours.reachedEnd {
		c.t.Error("CaughtUp: never true")
	}
	c.Applies("CaughtUp", len(c.ours.verdicts) > 0)
	for _, v := range c.ours.verdicts {
		want, ends := c.want[v.partition], c.history[v.partition].ends
		unread, _ := slices.BinarySearchFunc(want, v.next, compareOffset)
		switch {
		case v.caughtUp && unread < len(want) && want[unread].visibleAt < v.at-2*c.RoundTrip-50*time.Millisecond:
			c.t.Errorf("CaughtUp: true at %v, but %d@%d was readable from %v", v.at, v.partition, want[unread].offset, want[unread].visibleAt)
			return
		case !v.caughtUp && v.next == ends[len(ends)-1].lso:
			c.t.Errorf("CaughtUp: false at %v, after the last record of partition %d", v.at, v.partition)
			return
		}
	}
}

// checkCommits requires that the next member would get the same records as after kgo.
func (c *comparison) checkCommits() {
	for p, l := range c.history {
		ours, kgos := c.ours.commits[p], c.kgos.commits[p]
		unread := func(commit int64) int {
			return len(slices.DeleteFunc(slices.Clone(l.visible), func(r record) bool { return r.offset < commit }))
		}
		switch {
		case c.Commits == commitRecords: // the clients have read different records within the window
			kgos = -1
			for _, d := range c.ours.deliveries {
				if d.partition == l.id && d.at < window {
					kgos = d.offset + 1
				}
			}
		case (c.Commits == autoCommit || c.Commits == markRecords) && c.skipsBacklog() && len(c.want[p]) == 0:
			kgos = l.hw
		case c.Commits == neverMark && c.skipsBacklog() && ours != expiredCommit:
			// The start is committed, and nothing after it. A reset is, only if no record precedes the next auto-commit.
			kgos = l.hw
			if len(c.want[p]) > 0 {
				kgos = c.want[p][0].offset
			}
		}
		c.Applies("commits", kgos > 0)
		if unread(ours) != unread(kgos) {
			c.t.Errorf("commits: %d for partition %d, want %d", ours, p, kgos)
			return
		}
	}
}

// checkRequests only catches a spin. Time, a poll or a batch may each cause requests.
func (c *comparison) checkRequests() {
	const perSecond = 100
	batches := 0
	for _, l := range c.history {
		batches += len(l.entries)
	}
	limit := c.Brokers * (int(perSecond*c.ours.took.Seconds()) + c.ours.polls + batches)
	if sent := c.ours.traffic.Requests; sent[kmsg.Fetch]+sent[kmsg.ListOffsets] > limit {
		c.t.Errorf("requests: %d Fetch and %d ListOffsets; the limit is %d", sent[kmsg.Fetch], sent[kmsg.ListOffsets], limit)
	}
}

func (c *comparison) checkConnections() {
	brokers := min(c.Brokers, c.Partitions)
	ours, kgos := c.ours.traffic.Connections, c.kgos.traffic.Connections
	limit := kgos + c.Brokers // Metadata and ListOffsets requests go to more of them
	if hasBacklog := c.Backlog > 0 && !c.skipsBacklog(); hasBacklog && c.PartitionBytes == 0 && c.RoundTrip > time.Millisecond {
		limit += brokers * aheadConnections
	}
	if c.Pause != noPause {
		limit += brokers * interruptsPerSecond * int(window.Seconds())
	}
	if ours > limit {
		c.t.Errorf("connections: %d, and %d with kgo; the limit is %d", ours, kgos, limit)
	}
}

// checkDownload allows 1.3 times the log that the program has passed, plus a small BufferBytes.
func (c *comparison) checkDownload() {
	if c.Pause == pausePartition && c.BufferBytes > 0 && c.Polls == nonBlockingPolls {
		return // after an empty poll, the paused records are evicted for the other partitions
	}
	c.Applies("download", true)
	passed, framing, percent := 0, 0, int64(130)
	for _, l := range c.history {
		// A broker returns one batch in spite of any limit. If other brokers have filled the buffer
		// meanwhile, that response is discarded, and the next request reserves its size.
		if c.BufferBytes > 0 && c.Brokers > 1 && l.batchRecords*int64(c.RecordBytes) > c.BufferBytes/int64(c.Brokers+1) {
			percent = 200
		}
		passed += len(l.entries.Bytes())
		framing += 50 + 9*len(l.aborted) // each response has a header for every partition, and all of its aborted transactions
	}
	responses := 0
	for _, n := range c.ours.traffic.Requests {
		responses += n
	}
	got := c.ours.traffic.ResponseBytes - int64(framing*responses) - 10_000
	if limit := int64(passed)*percent/100 + c.BufferBytes; got > limit {
		c.t.Errorf("download: %d bytes for a log of %d; the limit is %d", got, passed, limit)
	}
}
