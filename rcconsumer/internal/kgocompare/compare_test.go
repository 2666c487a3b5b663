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

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/internal/testseed"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

var programs = flag.Uint64("programs", 60, "number of random programs")

func TestMain(m *testing.M) { rctest.Main(m) }

// The intended differences from kgo. All other slack in the checks is for timing.
const (
	// The consumer lets a burst of responses pass before it holds requests back for a busy
	// handler, and then still sends one per FetchMaxWait, so that a record never waits long.
	burstRequests, requestsPerSecond = 8, 5
	// It fetches the new records of a caught-up partition while kgo would still return the buffered
	// ones of another. That costs up to a request for each poll.
	liveRequestsPerPoll = 1
	// While one partition's buffer is full, it cannot wait for the others in a long poll. It checks
	// them with a backoff that starts anew after each response with records.
	backoffSteps = 7
	// Read-ahead opens up to this many connections to a broker, and its ranges overlap.
	aheadConnections, aheadOverlap = 8, 1.3
	// A resume after a pause of over this time cancels a long poll, so that the partition need not
	// wait for it. That costs a connection.
	shortPause = 500 * time.Millisecond
	// A poll that cannot wait for end offsets makes the consumer fetch continuously, if the program
	// reads them. A loop on the lag would otherwise stop early. See checkTraffic.
	// Commits also pass markers, aborted records and deleted ones; and auto-commit records a start at
	// the end. See checkCommits.
)

func TestRandomProgramsMatchKgo(t *testing.T) {
	kafkatest.NeedsSynctests(t)
	for i, seed := range testseed.Series(t, *programs) {
		t.Run(fmt.Sprint("program ", i), func(t *testing.T) {
			t.Parallel()
			defer testseed.Watch(t)()
			r := rand.New(rand.NewPCG(seed, 0))
			c := comparison{t: t, workload: drawWorkload(r), program: drawProgram(r)}
			c.history = c.workload.history(r)
			t.Logf("%+v\n%+v", c.workload, c.program)
			c.run()
		})
	}
}

type comparison struct {
	t *testing.T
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
	c.kgos = c.program.run(c.t, c.workload, c.history, total, true)
	c.ours = c.program.run(c.t, c.workload, c.history, total, false)
	assert.Subset(c.t, c.kgos.errors, c.ours.errors, "poll errors")
	if !c.checkRecords() {
		return
	}
	c.checkShares()
	c.checkDelay()
	c.checkCaughtUp()
	c.checkCommits()
	c.checkTraffic()
}

func (c *comparison) checkRecords() bool {
	for name, o := range map[string]*outcome{"kgo": &c.kgos, "the consumer": &c.ours} {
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
	}
	return true
}

func (c *comparison) visibleAt(d delivery) time.Duration {
	want := c.want[d.partition]
	i, _ := slices.BinarySearchFunc(want, d.offset, func(r record, offset int64) int { return cmp.Compare(r.offset, offset) })
	return want[i].visibleAt
}

// decodedAheadBytes is the size of the compressed records that polls finish before another turn.
const decodedAheadBytes = 256 << 10

// checkShares requires half of an equal share for each partition, for as long as it has a backlog.
// All records have one size. Each other partition may be a turn ahead.
func (c *comparison) checkShares() {
	limitedByFetching := c.PollRecords == 0 || c.MaxBytes > 0 || c.PartitionBytes > 0 || c.PerPoll+c.PerRecord == 0
	if limitedByFetching || len(c.ours.deliveries) == 0 {
		return
	}
	var active, turns int64
	backlog := make([]int64, c.Partitions)
	for p, want := range c.want {
		backlog[p] = int64(len(slices.DeleteFunc(slices.Clone(want), func(r record) bool { return r.visibleAt > 0 })))
		if len(want) > 0 {
			active++
			turns += max(int64(c.PollRecords), c.history[p].batchRecords)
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

// checkDelay compares the mean delay of the records, each up to the end of the window.
func (c *comparison) checkDelay() {
	meanDelay := func(o *outcome) (sum time.Duration) {
		for _, d := range o.deliveries {
			sum += max(0, min(d.handledAt, window)-c.visibleAt(d))
		}
		return sum / time.Duration(max(1, len(o.deliveries)))
	}
	ours, kgos := meanDelay(&c.ours), meanDelay(&c.kgos)
	if slack := c.PerPoll + 3*c.RoundTrip + pollSleep; ours > kgos*5/4+slack {
		c.t.Errorf("delay: %v, and %v with kgo", ours, kgos)
	}
}

// checkCaughtUp requires that CaughtUp omits only the records that were in flight.
func (c *comparison) checkCaughtUp() {
	if c.Look != lookAtTheEnd {
		return
	}
	if c.ours.caughtUpAt == 0 {
		c.t.Error("CaughtUp: never true")
		return
	}
	for _, d := range c.ours.deliveries[c.ours.caughtUpWith:] {
		if at := c.visibleAt(d); at < c.ours.caughtUpAt-2*c.RoundTrip-50*time.Millisecond {
			c.t.Errorf("CaughtUp: true at %v, but %d@%d was readable from %v", c.ours.caughtUpAt, d.partition, d.offset, at)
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
		case c.Commits == autoCommit && c.skipsBacklog() && len(c.want[p]) == 0:
			kgos = l.hw
		}
		if unread(ours) != unread(kgos) {
			c.t.Errorf("commits: %d for partition %d, want %d", ours, p, kgos)
			return
		}
	}
}

// dataBytes returns the size of the records, decompressed or in kgo's responses, whichever is larger.
func (c *comparison) dataBytes() int {
	return max(len(c.ours.deliveries)*c.RecordBytes, int(c.kgos.total.ResponseBytes))
}

func (c *comparison) checkTraffic() {
	brokers := min(c.Brokers, c.Partitions)
	ours, kgos := c.ours.inWindow, c.kgos.inWindow
	hasBacklog := c.Backlog > 0 && !c.skipsBacklog()

	limit := 2*kgos.Requests[kmsg.Fetch] + brokers*(burstRequests+max(requestsPerSecond*int(window.Seconds()), int(window/c.MaxWait)))
	if c.Burst > 0 { // long polls expire between the bursts, while the next burst is earned
		limit += brokers * int(window/c.MaxWait)
	}
	keepsUp := c.ours.deliveries != nil && c.ours.deliveries[len(c.ours.deliveries)-1].at < window
	if c.Partitions > 1 && c.Rate > 0 && (hasBacklog || c.Hot || keepsUp) {
		limit += brokers * liveRequestsPerPoll * c.ours.polls
	}
	if full := c.dataBytes() / int(cmp.Or(c.PartitionBytes, 1<<20)); c.Partitions > 1 && full > 0 {
		if c.Rate > 0 { // live records restart the backoff too
			full += c.Rate * int(window.Seconds())
		}
		limit += brokers * backoffSteps * min(2*c.ours.polls, full)
	}
	if looks := c.Look != neverLook; looks && c.Polls != waitingPolls {
		limit += c.Rate * int(window.Seconds())
	} else if looks { // one refresh before a poll
		limit += brokers * c.ours.polls
	}
	if ours.Requests[kmsg.Fetch] > limit {
		c.t.Errorf("requests: %d Fetch, and %d with kgo; the limit is %d", ours.Requests[kmsg.Fetch], kgos.Requests[kmsg.Fetch], limit)
	}

	limit = kgos.Connections + c.Brokers // Metadata and ListOffsets requests go to more of them
	if hasBacklog && c.PartitionBytes == 0 && c.RoundTrip > time.Millisecond {
		limit += brokers * aheadConnections
	}
	if c.Pause != noPause && c.PerPoll+c.PerRecord*time.Duration(cmp.Or(c.PollRecords, 10_000)) >= shortPause {
		limit += brokers * int(window/shortPause)
	}
	if ours.Connections > limit {
		c.t.Errorf("connections: %d, and %d with kgo; the limit is %d", ours.Connections, kgos.Connections, limit)
	}

	// Each response has a header for every partition, and all of its aborted transactions.
	framing := 0
	for _, l := range c.history {
		framing += 50 + 9*len(l.aborted)
	}
	extra := int64(framing * c.ours.total.Requests[kmsg.Fetch])
	if bytes := c.ours.total.ResponseBytes; float64(bytes-extra) > aheadOverlap*float64(c.kgos.total.ResponseBytes)+float64(10*framing+10_000) {
		c.t.Errorf("bytes: %d, and %d with kgo", bytes, c.kgos.total.ResponseBytes)
	}
}
