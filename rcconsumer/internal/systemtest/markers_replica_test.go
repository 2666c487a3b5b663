package systemtest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// markerLimits put a marker in the response of its batches or in a later one, with and without room to wait.
var markerLimits = []struct {
	name string
	opt  kgo.Opt
}{
	{"default limits", kgo.WithHooks()},
	{"single batches", kgo.FetchMaxPartitionBytes(1)},
	{"small buffer", rcconsumer.BufferBytes(200_000)},
	{"no buffer", rcconsumer.BufferBytes(1)},
}

// requireExactWithMarkers reads partition 0 from each start with each limit, and requires exactly the committed
// records with RequireMarkers. It returns the number of aborted records in the same reads without the option.
func (l *expectedLog) requireExactWithMarkers(t *testing.T, end int64, starts ...int64) (leaks int) {
	t.Helper()
	for _, start := range starts {
		read := func(opts ...kgo.Opt) []rctest.LogRecord {
			c := rctest.NewConsumer(t, l.c, append(opts, consumeFrom(l.topic, 0, rctest.Exactly(start)))...)
			defer c.Close()
			return rctest.NewCollector(c).PollTo(t, l.topic, 0, end)
		}
		want := l.visible(0, false, start, end)
		for _, limit := range markerLimits {
			require.Equal(t, want, read(limit.opt, rcconsumer.RequireMarkers()), "%s from %d", limit.name, start)
			aborted := len(slices.DeleteFunc(read(limit.opt), isCommitted))
			t.Logf("%s from %d: %d committed records; without the option, %d aborted ones too", limit.name, start, len(want), aborted)
			leaks += aborted
		}
	}
	return leaks
}

// docs/kafka-faults.md describes these faults. Each makes the default return aborted records.
func TestRealRequireMarkersOnFaultyReplicas(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Control: true, Private: true, TieredStorage: true})
	t.Run("StartFromTieredStorage", func(t *testing.T) { testStartFromTieredStorage(t, c) })
	t.Run("TruncatedCatchUp", func(t *testing.T) { testTruncatedCatchUp(t, c) })
	t.Run("LostMarkers", func(t *testing.T) { testLostMarkers(t, c) })
}

// writeOverlapping writes a transaction of 4 MB for each outcome. Their batches of 100 kB take turns.
// It returns the offset of the first marker.
func (l *expectedLog) writeOverlapping(t *testing.T, outcomes ...txnOutcome) (firstMarker int64) {
	t.Helper()
	var writers []*writer
	for i, outcome := range outcomes {
		w := l.writer(t, fmt.Sprint("w", i), kafkatest.ProducerConfig{Timeout: 5 * kafkatest.Timeout})
		w.paddingKey = bytes.Repeat([]byte{'k'}, 1000)
		writers = append(writers, w.begin(outcome))
	}
	for range 40 {
		for _, w := range writers {
			w.batch(t, 0, 100)
		}
	}
	firstMarker = l.end(0)
	for _, w := range writers {
		w.end(t)
	}
	l.waitStableAfterFaults(t, 0)
	return firstMarker
}

// As in the checker's N-08, the new replica copies only the last segment, and takes the transactions to begin there.
func testStartFromTieredStorage(t *testing.T, c *kafkatest.Cluster) {
	l := newExpectedLog(t, c, kafkatest.TopicConfig{Config: map[string]string{
		"remote.storage.enable": "true", "segment.bytes": "1048576", "local.retention.bytes": "1",
	}})
	const segmentRecords = 1000
	firstMarker := l.writeOverlapping(t, abort, abort, commit, abort, abort)
	c.WaitTiered(t, l.topic, 0, firstMarker-segmentRecords)
	l.moveToAnotherBroker(t, 0)
	require.NotZero(t, l.requireExactWithMarkers(t, l.end(0), 0, l.end(0)/2), faultIsAbsent)
}

// As in the checker's N-06, a replica copies this log in one append, and then truncates it:
//
//	aborted | abort | (plain | open: both truncated)
//
// The abort's index entry keeps the offset of "open" as its LSO, which hides all later aborts below that.
// The election is unclean, because a clean one must win a race against the ISR.
func testTruncatedCatchUp(t *testing.T, c *kafkatest.Cluster) {
	leader, successor, faulty := c.Local().Node(0), c.Local().Node(1), c.Local().Node(2)
	l := newExpectedLog(t, c, kafkatest.TopicConfig{Config: map[string]string{
		"min.insync.replicas": "1", "unclean.leader.election.enable": "true",
	}})
	c.Reassign(t, l.topic, 0, []int32{leader.ID(), successor.ID()})
	l.writer(t, "first", kafkatest.ProducerConfig{}).writeTxn(t, 0, abort, 1)
	l.waitStable(t, 0)

	require.NoError(t, successor.Stop(t.Context()))
	c.WaitLeader(t, l.topic, 0, leader.ID())
	c.Producer(t, kafkatest.ProducerConfig{Idempotent: true}).Produce(t, l.topic, 0, kafkatest.Values(make([]string, 20_000)...))
	open := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), Timeout: 10 * kafkatest.Timeout})
	open.Produce(t, l.topic, 0, kafkatest.Values("open"))
	c.StartReassignment(t, l.topic, 0, []int32{faulty.ID(), successor.ID()})
	c.WaitISR(t, l.topic, 0, faulty.ID())

	require.NoError(t, faulty.Pause()) // after a kill, it would rebuild its index
	require.NoError(t, successor.Start(t.Context()))
	c.WaitLeader(t, l.topic, 0, successor.ID())
	require.NoError(t, faulty.Continue())
	c.WaitISR(t, l.topic, 0, faulty.ID(), successor.ID())

	l.writeOverlapping(t, abort, commit, abort)
	l.moveTo(t, 0, faulty.ID())
	require.NotZero(t, l.requireExactWithMarkers(t, l.end(0), 0, l.end(0)/2), faultIsAbsent)
}

func testLostMarkers(t *testing.T, c *kafkatest.Cluster) {
	if strings.HasPrefix(c.Local().Version(), "3.") {
		t.Skip("needs transaction version 2")
	}
	// The values are those that polls return, apart from the filler.
	tests := []struct {
		name    string
		lost    kafkatest.LostMarker
		healthy []string
		faulty  []string // without the option, and with it unless it stops
		stops   bool
	}{
		{
			name: "abort, version 2", lost: kafkatest.LostMarker{TransactionVersion: 2},
			healthy: []string{"committed"}, faulty: []string{"ABORTED", "committed"}, stops: true,
		},
		{ // a limit of the option: with one epoch, the log looks like one compacted transaction
			name: "abort, version 1", lost: kafkatest.LostMarker{TransactionVersion: 1},
			healthy: []string{"committed"}, faulty: []string{"ABORTED", "committed"},
		},
		{ // the next marker is emptied, so the replica's LSO stays at the record
			name: "commit, version 2", lost: kafkatest.LostMarker{TransactionVersion: 2, Commit: true},
			healthy: []string{"overwrites"},
		},
		{ // the replica takes the overwritten record for aborted, which does no harm
			name: "commit, version 1", lost: kafkatest.LostMarker{TransactionVersion: 1, Commit: true},
			healthy: []string{"overwrites"}, faulty: []string{"overwrites"},
		},
	}
	var cases []*kafkatest.LostMarker
	for i := range tests {
		cases = append(cases, &tests[i].lost)
	}
	c.LoseMarkers(t, c.Local().Node(2), cases...)
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			l := expectedLogOf(c, test.lost.Topic)
			l.waitStableAfterFaults(t, 0)
			requireValues := func(want []string, opts ...kgo.Opt) {
				for _, limit := range markerLimits {
					got, err := l.readToLSO(t, append(opts, limit.opt)...)
					require.NoError(t, err, limit.name)
					require.Equal(t, want, got, limit.name)
				}
			}
			requireValues(test.healthy, rcconsumer.RequireMarkers()) // broker 1 or 2 leads
			l.moveTo(t, 0, otherReplica([]int32{1, 2}, c.WaitLeader(t, l.topic, 0, kafkatest.AnyLeader)), 3)
			requireValues(test.healthy, rcconsumer.RequireMarkers())

			l.moveTo(t, 0, 3)
			layout := l.layout(t)
			t.Log("the faulty replica:", layout)
			requireValues(test.faulty)
			if !test.stops {
				requireValues(test.faulty, rcconsumer.RequireMarkers())
				return
			}
			for _, limit := range markerLimits {
				got, err := l.readToLSO(t, limit.opt, rcconsumer.RequireMarkers())
				require.Empty(t, got, limit.name)
				var stop *rcconsumer.AnomalyError
				require.ErrorAs(t, err, &stop, limit.name)
				require.Equal(t, rcconsumer.AnomalyKindUndecidable, stop.Anomaly.Kind)
				require.Equal(t, test.lost.Offset, stop.Anomaly.Offset)
				require.Equal(t, layout.at(test.lost.Offset).producer, stop.Anomaly.ProducerID)
			}
		})
	}
}

// readToLSO reads partition 0 until it has caught up, or has returned an error. It omits the filler.
func (l *expectedLog) readToLSO(t *testing.T, opts ...kgo.Opt) (values []string, err error) {
	t.Helper()
	col := rctest.NewCollector(rctest.NewConsumer(t, l.c, append(opts, consumeFrom(l.topic, 0, rctest.Exactly(0)), kgo.FetchMaxWait(100*time.Millisecond))...))
	defer col.Consumer.Close()
	col.PollUntil(t, "the LSO or an error", func() bool {
		pos, _ := col.Consumer.Position(l.topic, 0)
		return pos.CaughtUp() || len(col.Errors) > 0
	})
	for _, r := range col.Records[l.topic][0] {
		if r.Value != kafkatest.FillerValue {
			values = append(values, r.Value)
		}
	}
	return values, errors.Join(col.Errors...)
}
