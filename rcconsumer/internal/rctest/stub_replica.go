package rctest

import (
	"slices"
	"sync"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// In the read replica tests, broker 0 leads partition 0 and redirects to broker
// 1, a follower in the consumer's rack.
const (
	Leader   = int32(0)
	Follower = int32(1)
	Rack     = "near"
)

// RedirectTo returns a leader's empty response with the given preferred read
// replica and end offset.
func RedirectTo(replica int32, end int64) *kmsg.FetchResponseTopicPartition {
	p := EmptyPartition(end, end)
	p.PreferredReadReplica = replica
	return p
}

// StubPreferredReplica stubs partition 0 so that the leader redirects fetches
// with a rack ID to replica. The follower responds through handler, or from the
// log if handler is nil.
func StubPreferredReplica(env *Env, replica int32, log batchtest.Log, handler func(PartitionFetch) *kmsg.FetchResponseTopicPartition) *StubPartition {
	stub := env.Stub(0, log...)
	env.Update(func() {
		stub.Handler = func(pf PartitionFetch) *kmsg.FetchResponseTopicPartition {
			switch {
			case pf.Node == Follower && handler != nil:
				return handler(pf)
			case pf.Node != Follower && pf.Rack == Rack && pf.Offset <= stub.HW:
				return RedirectTo(replica, stub.HW)
			}
			return nil
		}
	})
	return stub
}

// StubQuietPartitions stubs n empty partitions whose leader redirects fetches with a rack
// to the follower.
func (env *Env) StubQuietPartitions(n int32) (stubs []*StubPartition) {
	for p := range n {
		require.NoError(env.T, env.MoveTopicPartition(Topic, p, Leader))
		stubs = append(stubs, env.StubFunc(p, func(pf PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Node == Leader && pf.Rack == Rack {
				return RedirectTo(Follower, pf.Offset)
			}
			return nil
		}))
	}
	return stubs
}

// SourceHook records the source broker of each record.
type SourceHook struct {
	mu  sync.Mutex
	all []int32
}

// OnFetchBatchRead records the broker once per record.
func (h *SourceHook) OnFetchBatchRead(b kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, slices.Repeat([]int32{b.NodeID}, m.NumRecords)...)
}

// Take returns the source of each record since the previous call.
func (h *SourceHook) Take() []int32 {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := h.all
	h.all = nil
	return all
}

// SentBy returns the expected SourceHook entries for n records from one broker.
func SentBy(node int32, n int) []int32 { return slices.Repeat([]int32{node}, n) }
