package rcfilter_test

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcfilter"
)

// exchange is a request as Next describes it, and its response.
type exchange struct {
	broker int32
	req    *kmsg.FetchRequest
	resp   *kmsg.FetchResponse
	took   time.Duration
}

func exchangeOf(f *rcfilter.Filter, log *partitionLog) exchange {
	offset, level := f.Next()
	id := [16]byte{1}
	return exchange{
		req:  &kmsg.FetchRequest{IsolationLevel: level, Topics: []kmsg.FetchRequestTopic{{TopicID: id, Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: offset}}}}},
		resp: &kmsg.FetchResponse{Version: 13, Topics: []kmsg.FetchResponseTopic{{TopicID: id, Partitions: []kmsg.FetchResponseTopicPartition{log.fetch(offset, level == 1)}}}},
	}
}

func (x exchange) applyTo(f *rcfilter.Filter) error {
	return f.Apply(rcfilter.NewFetch(x.broker, x.req, x.resp, x.took))
}

// Each fault comes during a wait for a marker. The filter must return nothing, and then go on with correct exchanges.
func TestFaultyExchanges(t *testing.T) {
	for name, test := range map[string]struct {
		change  func(*exchange)
		want    string
		retries bool
	}{
		"another offset":    {func(x *exchange) { x.req.Topics[0].Partitions[0].FetchOffset++ }, "as Next says", false},
		"read_uncommitted":  {func(x *exchange) { x.req.IsolationLevel = 0 }, "as Next says", false},
		"another partition": {func(x *exchange) { x.req.Topics[0].Partitions[0].Partition++ }, "as Next says", false},
		"a recreated topic": {func(x *exchange) { x.req.Topics[0].TopicID[0]++ }, "topic ID has changed", false},
		"no list":           {func(x *exchange) { x.resp.Version = 3 }, "needs 4", false},
		"no ACL":            {func(x *exchange) { x.resp.Topics[0].Partitions[0].ErrorCode = kerr.TopicAuthorizationFailed.Code }, "TOPIC_AUTHORIZATION_FAILED", false},
		"no response":       {func(x *exchange) { x.resp = nil }, "has failed", true},
		"not the leader":    {func(x *exchange) { x.resp.Topics[0].Partitions[0].ErrorCode = kerr.NotLeaderForPartition.Code }, "NOT_LEADER", true},
		"a truncated log":   {func(x *exchange) { x.resp.Topics[0].Partitions[0].ErrorCode = kerr.OffsetOutOfRange.Code }, "lost the offsets", true},
		"another broker":    {func(x *exchange) { x.broker++ }, "has changed during a wait", true},
		"another epoch":     {func(x *exchange) { x.req.Topics[0].Partitions[0].CurrentLeaderEpoch++ }, "has changed during a wait", true},
	} {
		t.Run(name, func(t *testing.T) {
			log, f := logOf(t, append(largeTxn(5), batchtest.Commit(5, 7))...), rcfilter.New(rcfilter.Config{})
			require.NoError(t, exchangeOf(f, log).applyTo(f))
			faulty := exchangeOf(f, log)
			test.change(&faulty)
			err := faulty.applyTo(f)
			require.ErrorContains(t, err, test.want)
			require.Equal(t, test.retries, errors.Is(err, rcfilter.ErrRetry))
			require.Empty(t, f.KgoRecords())
			require.Zero(t, f.Position())

			records := 0
			for range 2 {
				require.NoError(t, exchangeOf(f, log).applyTo(f))
				records += len(f.KgoRecords())
			}
			require.Equal(t, 5, records)
		})
	}
}

func TestPositionPassesOnlyWhatWasTaken(t *testing.T) {
	log := logOf(t, batchtest.Data(0, 1).Txn(7), batchtest.Commit(2, 7), batchtest.Data(3, 3).Txn(7), batchtest.Abort(4, 7), batchtest.Data(5, 5))
	f := rcfilter.New(rcfilter.Config{})
	require.NoError(t, exchangeOf(f, log).applyTo(f))
	require.Zero(t, f.Position())
	require.ErrorContains(t, exchangeOf(f, log).applyTo(f), "not all been taken")

	for _, want := range [][2]int64{{0, 1}, {1, 5}, {5, 6}} {
		for r := range f.Records() {
			require.Equal(t, want, [2]int64{r.Offset, f.Position()})
			break
		}
		require.Equal(t, want[1], f.Position())
	}
}

func TestWarnGetsAWrongList(t *testing.T) {
	var warnings []error
	c := newClient(rcfilter.Config{Warn: func(err error) { warnings = append(warnings, err) }}, logOf(t, batchtest.Data(0, 0).Txn(7), batchtest.Abort(1, 7)))
	c.rounds(2)
	require.Empty(t, c.offsets[0])
	require.Len(t, warnings, 1)
	require.ErrorContains(t, warnings[0], `anomaly "missing" in the transaction of producer ID 7 at offset 0`)
}

// Producer 8 holds the LSO below the marker of producer 7, whose abort the list omits. The first look-ahead is lost.
func TestFailedLookAheadIsRepeated(t *testing.T) {
	const maxWait = 5 * time.Second // kgo's default
	for name, test := range map[string]struct {
		failsAt, later int64
		bufferBytes    int
	}{"at the LSO": {2, 0, 0}, "above the LSO, without copies": {5, 5, 1}} {
		t.Run(name, func(t *testing.T) {
			log := logOf(t, batchtest.Data(0, 0).Txn(7), batchtest.Data(1, 1))
			log.append(t, largeTxnAt(2, 8, 1+int(test.later))...)
			log.append(t, batchtest.Abort(3+test.later, 7))
			log.lso = 2
			f, hasFailed := rcfilter.New(rcfilter.Config{BufferBytes: test.bufferBytes}), false
			var got []int64
			for range 12 {
				x := exchangeOf(f, log)
				x.req.MaxWaitMillis = int32(maxWait.Milliseconds())
				x.took = time.Millisecond
				switch offset, level := f.Next(); {
				case level == 0 && offset == test.failsAt && !hasFailed:
					hasFailed = true
					x.resp = nil
				case level == 1 && offset == log.lso:
					x.took += maxWait
				}
				if err := x.applyTo(f); err != nil {
					require.ErrorIs(t, err, rcfilter.ErrRetry)
					require.NotContains(t, err.Error(), "HidesMarkers")
				}
				for r := range f.Records() {
					got = append(got, r.Offset)
				}
			}
			require.True(t, hasFailed)
			require.Equal(t, []int64{1}, got)
		})
	}
}

func TestResponseAtTheBrokersLimitStarvesNoPartition(t *testing.T) {
	f := rcfilter.New(rcfilter.Config{})
	x := exchangeOf(f, logOf(t, batchtest.Data(0, 0)))
	x.req.MaxBytes = math.MaxInt32
	x.req.Topics[0].Partitions[0].PartitionMaxBytes = partitionMaxBytes
	x.resp.Topics[0].Partitions[0].RecordBatches = nil
	x.resp.Topics[0].Partitions = append(x.resp.Topics[0].Partitions, kmsg.FetchResponseTopicPartition{Partition: 1, RecordBatches: make([]byte, 55<<20)})
	x.took = time.Minute
	require.NoError(t, x.applyTo(f))
}

func TestRequestByNameMayFollowOneByID(t *testing.T) {
	log, f := logOf(t), rcfilter.New(rcfilter.Config{})
	require.NoError(t, exchangeOf(f, log).applyTo(f))
	x := exchangeOf(f, log)
	x.req.Topics[0].TopicID = [16]byte{}
	x.resp.Version = 12
	require.NoError(t, x.applyTo(f))
}

func TestBreakInRecordsDecodesNothingAgain(t *testing.T) {
	f := rcfilter.New(rcfilter.Config{})
	require.NoError(t, exchangeOf(f, logOf(t, batchtest.Data(0, 99).Codec(batchtest.Zstd))).applyTo(f))
	next := int64(0)
	allocations := testing.AllocsPerRun(90, func() {
		for r := range f.Records() {
			if r.Offset == next {
				next++
			}
			break
		}
	})
	require.EqualValues(t, 91, next)
	require.Zero(t, allocations)
	require.Len(t, f.KgoRecords(), 9)
}
