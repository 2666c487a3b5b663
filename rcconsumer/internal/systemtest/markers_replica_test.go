package systemtest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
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

// requireExact reads partition 0 from each start with each limit, and requires exactly the committed records. So it does
// from the first start with RequireMarkers. It returns the number of aborted records in kgo's reads.
func (l *expectedLog) requireExact(t *testing.T, end int64, starts ...int64) (kgoLeaks int) {
	t.Helper()
	for i, start := range starts {
		want := l.visible(0, false, start, end)
		check := func(name string, opts ...kgo.Opt) {
			c := rctest.NewConsumer(t, l.c, append(opts, consumeFrom(l.topic, 0, rctest.Exactly(start)))...)
			defer c.Close()
			got := rctest.NewCollector(c).PollTo(t, l.topic, 0, end)
			require.True(t, slices.Equal(want, got), "%s from %d: %d records, of which %d are aborted; want %d", name, start, len(got), countAborted(got), len(want))
		}
		for _, limit := range markerLimits {
			check(limit.name, limit.opt)
			if i == 0 {
				check("RequireMarkers, "+limit.name, limit.opt, rcconsumer.RequireMarkers())
			}
		}
		require.True(t, slices.Equal(want, l.filter(t, start, end, 1<<20)), "rcfilter from %d", start)
		leaks := l.kgoLeaks(t, 0, start, end)
		t.Logf("from %d: %d committed records; kgo returned %d aborted ones too", start, len(want), leaks)
		kgoLeaks += leaks
	}
	return kgoLeaks
}

// kgoLeaks counts the aborted records that kgo returns until it has the last committed record below end.
func (l *expectedLog) kgoLeaks(t *testing.T, partition int32, start, end int64) int {
	t.Helper()
	committed := l.visible(partition, false, start, end)
	return countAborted(l.kgoRead(t, partition, start, committed[len(committed)-1].Offset, kgo.ReadCommitted()))
}

func countAborted(records []rctest.LogRecord) (n int) {
	for _, r := range records {
		if !isCommitted(r) {
			n++
		}
	}
	return n
}

// docs/kafka-faults.md describes these faults. Each makes kgo return aborted records.
func TestRealFaultyReplicas(t *testing.T) {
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
	require.NotZero(t, l.requireExact(t, l.end(0), 0, l.end(0)/2), faultIsAbsent)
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
	require.NotZero(t, l.requireExact(t, l.end(0), 0, l.end(0)/2), faultIsAbsent)
}

// missingMarkers is a kgo.Logger that counts the warnings that the list has decided a transaction without a marker.
type missingMarkers struct{ atomic.Int64 }

func (*missingMarkers) Level() kgo.LogLevel { return kgo.LogLevelWarn }

func (n *missingMarkers) Log(_ kgo.LogLevel, message string, _ ...any) {
	if strings.Contains(message, "marker is missing") {
		n.Add(1)
	}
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
		faulty  []string // by default, and with RequireMarkers unless it stops
		stops   bool     // the log shows the loss, so the default warns
	}{
		{
			name: "abort, version 2", lost: kafkatest.LostMarker{TransactionVersion: 2},
			healthy: []string{"committed"}, faulty: []string{"ABORTED", "committed"}, stops: true,
		},
		{ // no consumer can tell: with one epoch, the log looks like one compacted transaction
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
			requireValues := func(want []string, warns bool) {
				for _, limit := range markerLimits {
					var warnings missingMarkers
					got, err := l.readToLSO(t, limit.opt, kgo.WithLogger(&warnings))
					require.NoError(t, err, limit.name)
					require.Equal(t, want, got, limit.name)
					require.Equal(t, warns, warnings.Load() > 0, "%s: a warning of a missing marker", limit.name)
					if !warns {
						got, err = l.readToLSO(t, limit.opt, rcconsumer.RequireMarkers())
						require.NoError(t, err, "RequireMarkers, %s", limit.name)
						require.Equal(t, want, got, "RequireMarkers, %s", limit.name)
					}
				}
			}
			requireValues(test.healthy, false) // broker 1 or 2 leads
			l.moveTo(t, 0, otherReplica([]int32{1, 2}, c.WaitLeader(t, l.topic, 0, kafkatest.AnyLeader)), 3)
			requireValues(test.healthy, false)

			l.moveTo(t, 0, 3)
			layout := l.layout(t)
			t.Log("the faulty replica:", layout)
			requireValues(test.faulty, test.stops)
			if !test.stops {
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
