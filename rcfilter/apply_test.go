package rcfilter_test

import (
	"errors"
	"testing"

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
	return f.Apply(rcfilter.NewFetch(x.broker, x.req, x.resp, 0))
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
			log, f := logOf(t, append(largeTxn(7, 5), batchtest.Commit(5, 7))...), rcfilter.New(rcfilter.Config{})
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
