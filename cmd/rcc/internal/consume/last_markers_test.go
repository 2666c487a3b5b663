package consume

import (
	"context"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// The responses of a markerLog list this producer, whatever its marker says, and no other.
const listed, unlisted = 8, 7

// markerLog is a log with a wrong list, of which a read covers the offsets below until.
type markerLog struct {
	log          batchtest.Log
	until, lso   int64
	listsFrom    int64       // the responses for lower offsets have an empty list
	lookAheadErr *kerr.Error // for each Fetch at read_uncommitted
	hidesMarkers bool

	lookAheads, fetchedBytes int
}

func (l *markerLog) respond(isolation int8, asked kmsg.FetchRequestTopicPartition) *kmsg.FetchResponseTopicPartition {
	part, end := batchtest.Log{}.Partition(nil), l.lso
	part.HighWatermark = l.log.End()
	part.LastStableOffset = l.lso
	switch {
	case isolation == broker.ReadUncommitted:
		l.lookAheads++
		end = l.log.End()
		if l.lookAheadErr != nil {
			part.ErrorCode = l.lookAheadErr.Code
			return part
		}
	case asked.FetchOffset >= l.listsFrom:
		part.AbortedTransactions = batchtest.Aborted(listed, 0)
	}
	for _, e := range l.log {
		if next := (batchtest.Log{e}).End(); asked.FetchOffset < next && next <= end {
			raw := e.Bytes()
			if len(part.RecordBatches) > 0 && len(part.RecordBatches)+len(raw) > int(asked.PartitionMaxBytes) {
				break
			}
			part.RecordBatches = append(part.RecordBatches, raw...)
		}
	}
	l.fetchedBytes += len(part.RecordBatches)
	return part
}

func (l *markerLog) serve(t *testing.T, c *kafkatest.Cluster) {
	fake := c.Fake()
	require.NoError(t, fake.CreateTopic("t", 1, map[string]string{"cleanup.policy": "compact"}))
	if l.hidesMarkers {
		versions := kversion.V3_7_0()
		versions.SetMaxKeyVersion(kmsg.WriteTxnMarkers.Int16(), -1)
		c.Advertise(versions)
	}
	(&forgedLog{end: l.lso}).serveOffsets(fake)
	fake.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		req, _ := r.(*kmsg.FetchRequest)
		part := l.respond(req.IsolationLevel, req.Topics[0].Partitions[0])
		return &kmsg.FetchResponse{Version: req.Version, Topics: []kmsg.FetchResponseTopic{
			{Topic: "t", TopicID: req.Topics[0].TopicID, Partitions: []kmsg.FetchResponseTopicPartition{*part}},
		}}, nil, true
	})
}

// findLast returns the range of --last n.
func (l *markerLog) findLast(t *testing.T, c *kafkatest.Cluster, mode markerMode, n int64) (readSpec, offsetRange) {
	var failed failures
	spec := readSpec{topics: []string{"t"}, from: cli.Bound{Kind: cli.FromEnd}, until: cli.Bound{Kind: cli.AtStable}, last: n, markerMode: mode}
	f := &lastFinder{app: cli.NewApp(nil, nil, io.Discard), leaders: newLeaders(c.Client(t)), spec: spec}
	ranges, err := resolveRanges(t.Context(), f.leaders, spec, &failed)
	require.NoError(t, err)
	ranges[0].until = l.until
	ranges, err = f.start(t.Context(), ranges, &failed)
	require.NoError(t, err)
	require.NoError(t, failed.Err())
	return spec, ranges[0]
}

// consumeRange returns the offsets of the records that a consumer returns.
func consumeRange(t *testing.T, c *kafkatest.Cluster, spec readSpec, rng offsetRange) (offsets []int64) {
	consumer, err := rcconsumer.New(slices.Concat(c.Options(), readerOptions(spec, []offsetRange{rng}, false), []kgo.Opt{kgo.WithLogger(kgo.BasicLogger(io.Discard, kgo.LogLevelNone, nil))})...)
	require.NoError(t, err)
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for pos := (rcconsumer.Position{}); pos.Next < rng.until; pos, _ = consumer.Position("t", 0) {
		fetches := consumer.PollRecords(ctx, -1)
		require.NoError(t, fetches.Err())
		for _, r := range fetches.Records() {
			if r.Offset < rng.until {
				offsets = append(offsets, r.Offset)
			}
		}
	}
	return offsets
}

// largeBatches returns n batches of one record of 1 MiB.
func largeBatches(first, n int64) (log batchtest.Log) {
	for offset := first; offset < first+n; offset++ {
		log = append(log, batchtest.Data(offset, offset).Size(1<<20))
	}
	return log
}

func TestLastCountsWhatTheConsumerReturns(t *testing.T) {
	// Each log begins with the plain records 0 and 1, and has a transaction at 2 and 3.
	start := func(producer int64, rest ...batchtest.Entry) batchtest.Log {
		return append(batchtest.Log{batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(producer)}, rest...)
	}
	var (
		commit, abort     = batchtest.Commit, batchtest.Abort
		returned, dropped = []int64{2, 3}, []int64{0, 1}
		open              = batchtest.Data(4, 4).Txn(5)
	)
	for name, test := range map[string]struct {
		markerLog
		byDefault, required, trusted []int64 // nil if the consumer waits or stops
	}{
		"an unlisted abort":  {markerLog{log: start(unlisted, abort(4, unlisted)), until: 5, lso: 5}, dropped, dropped, dropped},
		"a listed commit":    {markerLog{log: start(listed, commit(4, listed)), until: 5, lso: 5}, returned, returned, returned},
		"an abort after -e":  {markerLog{log: start(unlisted, abort(4, unlisted)), until: 4, lso: 5}, dropped, dropped, dropped},
		"a commit after -e":  {markerLog{log: start(listed, commit(4, listed)), until: 4, lso: 5}, returned, returned, returned},
		"an abort after LSO": {markerLog{log: start(unlisted, open, abort(5, unlisted)), until: 4, lso: 4}, dropped, dropped, returned},
		"a commit after LSO": {markerLog{log: start(listed, open, commit(5, listed)), until: 4, lso: 4}, returned, returned, dropped},
		"a far abort": {
			markerLog{log: slices.Concat(start(unlisted), largeBatches(4, 3), batchtest.Log{abort(7, unlisted)}), until: 4, lso: 8}, dropped, dropped, returned,
		},
		"a far commit": {
			markerLog{log: slices.Concat(start(listed), largeBatches(4, 3), batchtest.Log{commit(7, listed)}), until: 4, lso: 8}, returned, returned, dropped,
		},
		"a gap before an abort":  {markerLog{log: start(unlisted, abort(5, unlisted)), until: 6, lso: 6}, returned, nil, returned},
		"a gap before a commit":  {markerLog{log: start(listed, commit(5, listed)), until: 6, lso: 6}, dropped, nil, dropped},
		"a gap after -e":         {markerLog{log: start(unlisted, abort(5, unlisted)), until: 4, lso: 6}, returned, nil, returned},
		"a gap after the marker": {markerLog{log: start(unlisted, abort(4, unlisted), abort(6, 5)), until: 7, lso: 7}, dropped, dropped, dropped},
		"an empty batch, no gap": {markerLog{log: start(unlisted, batchtest.Empty(4, 5), abort(6, unlisted)), until: 7, lso: 7}, dropped, dropped, dropped},
		"an emptied marker": {
			markerLog{log: start(unlisted, batchtest.EmptyControl(4, unlisted), abort(5, unlisted)), until: 6, lso: 6}, returned, nil, returned,
		},
		"no marker, listed":   {markerLog{log: start(listed, open), until: 4, lso: 4}, dropped, nil, dropped},
		"no marker, unlisted": {markerLog{log: start(unlisted, open), until: 4, lso: 4}, returned, nil, returned},
		"only a later list": {
			markerLog{log: slices.Concat(start(listed), largeBatches(4, 1), batchtest.Log{batchtest.Data(5, 5).Txn(listed)}), until: 4, lso: 6, listsFrom: 5},
			dropped, nil, returned,
		},
		"producer ID -1": {markerLog{log: start(-1, open, abort(5, -1)), until: 4, lso: 4}, returned, returned, returned},
		"a refused look-ahead": {
			markerLog{log: start(unlisted, open, abort(5, unlisted)), until: 4, lso: 4, lookAheadErr: kerr.PolicyViolation}, returned, nil, returned,
		},
		"hidden markers": {markerLog{log: start(unlisted, open, abort(5, unlisted)), until: 4, lso: 4, hidesMarkers: true}, returned, dropped, returned},
	} {
		for mode, want := range map[markerMode][]int64{limitedWait: test.byDefault, requireMarkers: test.required, trustAbortedList: test.trusted} {
			if want == nil {
				continue
			}
			t.Run(name+[]string{"", ", required", ", trusted"}[mode], func(t *testing.T) {
				kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
					l := test.markerLog
					l.serve(t, c)
					spec, rng := l.findLast(t, c, mode, 2)
					require.Equal(t, want[0], rng.from)
					require.Equal(t, want, consumeRange(t, c, spec, rng))
				})
			})
		}
	}
}

func TestLastEndsWhereTheConsumerWouldWaitForever(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		l := markerLog{log: batchtest.Log{batchtest.Data(0, 3).Txn(unlisted), batchtest.Data(4, 4).Txn(5)}, until: 4, lso: 4}
		l.serve(t, c)
		_, rng := l.findLast(t, c, requireMarkers, 2)
		require.EqualValues(t, 2, rng.from)
	})
}

// The first window begins at offset 8. Across a gap, the wrong list would decide.
func TestLastSeesNoGapWhereAWindowBeginsInACompactedBatch(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		l := markerLog{until: 11, lso: 11, log: batchtest.Log{
			batchtest.Data(0, 3).Txn(listed).Size(20_000), batchtest.Data(4, 9).Txn(listed).Keep(4, 9).Size(20_000), batchtest.Commit(10, listed),
		}}
		l.serve(t, c)
		spec, rng := l.findLast(t, c, limitedWait, 3)
		require.Equal(t, []int64{3, 4, 9}, consumeRange(t, c, spec, rng))
	})
}

func TestLookAheadOfLastIsLimited(t *testing.T) {
	const mib = 1 << 20
	// The aborted records make the search take many windows. Five of those have a transaction without a marker.
	var stable batchtest.Log
	for offset := range int64(100) {
		producer := int64(listed)
		if offset%20 == 19 {
			producer = 100 + offset
		}
		stable = append(stable, batchtest.Data(offset, offset).Txn(producer).Size(1000))
	}
	long := largeBatches(100, 60)
	one := func(producer int64) batchtest.Log { return batchtest.Log{batchtest.Data(0, 99).Txn(producer)} }
	for name, test := range map[string]struct {
		markerLog
		mode       markerMode
		looksAhead bool
		maxBytes   int
	}{
		"bytes":          {markerLog{log: slices.Concat(stable, long)}, limitedWait, true, markerwait.MaxBytes + 5*mib},
		"a listed one":   {markerLog{log: slices.Concat(one(listed), long)}, limitedWait, true, markerwait.MaxBytes + 5*mib},
		"time":           {markerLog{log: slices.Concat(stable, long), lookAheadErr: kerr.NotLeaderForPartition}, limitedWait, true, mib},
		"producer ID -1": {markerLog{log: slices.Concat(one(-1), long)}, requireMarkers, false, mib},
		"hidden markers": {markerLog{log: slices.Concat(stable, long), hidesMarkers: true}, limitedWait, false, mib},
		"a trusted list": {markerLog{log: slices.Concat(stable, long)}, trustAbortedList, false, mib},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				l := test.markerLog
				l.until = 100
				l.lso = 100
				l.serve(t, c)
				began := time.Now()
				l.findLast(t, c, test.mode, 5)
				require.Less(t, time.Since(began), markerwait.MaxTime+time.Second)
				require.Equal(t, test.looksAhead, l.lookAheads > 0)
				require.Less(t, l.fetchedBytes, test.maxBytes)
			})
		})
	}
}
