package fetchsched

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLookAheadsTakeTurns(t *testing.T) {
	// step is a request, and its result.
	type step struct {
		lookAhead bool
		selected  []int
		maxWait   time.Duration
		result    Result
	}
	var (
		records   = Result{Bytes: miB, Progressed: true}
		throttled = Result{Throttle: 100 * ms}
		lookAhead = step{lookAhead: true, selected: []int{0}}
		longPoll  = step{selected: []int{1}, maxWait: 500 * ms, result: records}
	)
	for name, test := range map[string]struct {
		partitions []Partition
		parked     bool
		steps      []step
	}{
		"alone, it has every turn": {
			partitions: []Partition{lookingAhead},
			steps:      []step{lookAhead, lookAhead},
		},
		"partitions share one": {
			partitions: []Partition{lookingAhead, live, lookingAhead},
			steps:      []step{{lookAhead: true, selected: []int{0, 2}}},
		},
		"a live partition gets no long poll": {
			partitions: []Partition{lookingAhead, live},
			steps:      []step{lookAhead, {selected: []int{1}}, lookAhead},
		},
		"parked partitions have a turn": {
			partitions: []Partition{lookingAhead},
			parked:     true,
			steps:      []step{lookAhead, {}, lookAhead},
		},
		"a backlog keeps the time for a remote read": {
			partitions: []Partition{lookingAhead, backlog},
			steps:      []step{lookAhead, longPoll, lookAhead},
		},
		"withheld or discarded records end no turn": {
			partitions: []Partition{lookingAhead, backlog},
			steps: []step{
				{lookAhead: true, selected: []int{0}, result: throttled},
				{lookAhead: true, selected: []int{0}, result: Result{Outcome: Discarded}},
				lookAhead,
				{selected: []int{1}, maxWait: 500 * ms, result: throttled},
				longPoll,
				lookAhead,
			},
		},
		"a throttle keeps no turn for an idle partition": {
			partitions: []Partition{lookingAhead, live},
			steps:      []step{lookAhead, {selected: []int{1}, result: throttled}, lookAhead},
		},
		"none is due during a backoff": {
			partitions: []Partition{{LookAhead: true, BackoffUntil: newFetcher().Now.Add(time.Second)}, live},
			steps:      []step{longPoll, longPoll},
		},
		"none is due for a full partition": {
			partitions: []Partition{{LookAhead: true, Buffered: true, Full: true}, live},
			steps:      []step{{selected: []int{1}}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(test.partitions...)
			f.parked = test.parked
			for i, want := range test.steps {
				d := f.step()
				require.True(t, d.sent, "step %d waits: %v", i, d.wait)
				require.Equal(t, want, step{lookAhead: d.lookAhead, selected: d.selected, maxWait: d.MaxWait.Value, result: want.result}, "step %d", i)
				require.Equal(t, want.lookAhead, f.schedule.plan.Dedicated(), "step %d has no fetch session", i)
				f.finish(d, ms, want.result)
				f.pass(want.result.Throttle)
			}
		})
	}
}
