package fetchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// batchShape describes the batches of a backlog.
type batchShape struct {
	records     int64
	recordBytes int
	codec       batchtest.Codec
}

func (s batchShape) log(records int64) batchtest.Log {
	return rctest.BatchesOf(records/s.records+1, s.records, s.recordBytes, s.codec)
}

// readShares reads n records in polls of the given size, or with Records if that is negative. It
// returns the number from each partition.
func readShares(t *testing.T, c *rcconsumer.Consumer, n, poll int) map[int32]int64 {
	var order rctest.OrderCheck
	if poll >= 0 {
		for order.Total < n {
			order.Poll(t, c, poll)
			time.Sleep(time.Duration(max(poll, 1)) * 10 * time.Microsecond)
		}
		return order.Next
	}
	shares := make(map[int32]int64)
	for r, err := range c.Records(t.Context()) {
		require.NoError(t, err)
		shares[r.Partition]++
		n--
		if n == 0 {
			break
		}
		time.Sleep(10 * time.Microsecond)
	}
	return shares
}

func TestBacklogsGetEqualSharesWhateverTheirBatches(t *testing.T) {
	kafkatest.SkipIfShort(t, "encodes 140 MB")
	t.Parallel()
	const records = 6000
	for name, shapes := range map[string][]batchShape{
		"900 and 1":                {{900, 1000, batchtest.None}, {1, 1000, batchtest.None}},
		"900 and 20, compressed":   {{900, 1000, batchtest.None}, {20, 1000, batchtest.Snappy}},
		"2000, compressed, and 20": {{2000, 1000, batchtest.LZ4}, {20, 1000, batchtest.None}},
	} {
		for _, poll := range []int{1, 100, 1000, -1} {
			t.Run(fmt.Sprintf("%s, polls of %d", name, poll), func(t *testing.T) {
				rctest.WithEnv(t, 1, int32(len(shapes)), func(t *testing.T, env *rctest.Env) {
					for p, shape := range shapes {
						env.Stub(int32(p), shape.log(records)...)
					}
					_, c := rctest.NewBacklog(env, testnet.Shape{})
					shares := readShares(t, c, records, poll)
					for p := range int32(len(shapes)) {
						require.GreaterOrEqual(t, shares[p], int64(records/len(shapes)/2), "of %v", shares)
					}
				})
			})
		}
	}
}

// Weighed by bytes alone, it would get one poll in a hundred.
func TestLargeRecordsGetHalfOfSmallPolls(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchShape{1, 100, batchtest.None}.log(200)...)
		env.Stub(1, batchShape{1, 10_000, batchtest.None}.log(100)...)
		_, c := rctest.NewBacklog(env, testnet.Shape{})
		require.InDelta(t, 50, readShares(t, c, 100, 1)[1], 2)
	})
}

func TestErrorPrecedesTheBacklogsOfOthers(t *testing.T) {
	const denied = 4
	rctest.WithEnv(t, 1, denied+1, func(t *testing.T, env *rctest.Env) {
		for p := range int32(denied) {
			env.Stub(p, batchShape{500, 200, batchtest.None}.log(2000)...)
		}
		stub := env.Stub(denied)
		b, c := rctest.NewBacklog(env, testnet.Shape{})
		b.Poll(t, c, 10)
		env.Sleep(time.Second)
		b.Poll(t, c, 10)
		env.Update(func() { stub.Handler = rctest.Always(rctest.ErrorPartition(kerr.TopicAuthorizationFailed)) })
		env.Sleep(5 * time.Second)
		b.Poll(t, c, 10) // it meets the error, which gets a poll of its own
		require.ErrorIs(t, c.PollRecords(t.Context(), 10).Err(), kerr.TopicAuthorizationFailed)
	})
}

func TestPartitionThatWasIdleHasNoTurnsSavedUp(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		shape := batchShape{10, 500, batchtest.None}
		env.Stub(0, shape.log(1900)...)
		late := env.Stub(1)
		b, c := rctest.NewBacklog(env, testnet.Shape{})
		for b.Total < 1000 {
			b.Poll(t, c, 10)
		}
		env.AppendLog(late, shape.log(1000)...)
		env.Sleep(time.Second)
		for b.Total < 1400 {
			b.Poll(t, c, 10)
		}
		require.InDelta(t, 200, b.Next[1], 20)
	})
}

func TestLivePartitionsThatExceedTheHandlerStarveNoBacklog(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	const partitions, records = 12, 1200
	for _, backlogs := range []int32{1, 6} {
		for _, poll := range []int{1, 10} {
			t.Run(fmt.Sprintf("%d backlogs, polls of %d", backlogs, poll), func(t *testing.T) {
				rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
					for p := range backlogs {
						env.Stub(p, batchShape{1, 200, batchtest.None}.log(records/2)...)
					}
					stream := newLiveStream(env, backlogs, partitions)
					b, c := rctest.NewBacklog(env, nearby)
					for b.Total < records {
						b.Poll(t, c, poll)
						stream.send(poll) // and the backlogs need their shares too
					}
					for p := range int32(partitions) {
						require.GreaterOrEqual(t, b.Next[p], int64(records/partitions/2), "of %v", b.Next)
					}
				})
			})
		}
	}
}
