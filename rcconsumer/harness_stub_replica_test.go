package rcconsumer_test

import (
	"slices"
	"sync"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
)

// In the read replica tests, broker 0 leads partition 0 and redirects to broker
// 1, a follower in the consumer's rack.
const (
	leader, follower = int32(0), int32(1)
	rack             = "near"
)

// redirectTo returns a leader's empty response with the given preferred read
// replica and end offset.
func redirectTo(replica int32, end int64) *kmsg.FetchResponseTopicPartition {
	p := emptyPartition(end, end)
	p.PreferredReadReplica = replica
	return p
}

// stubPreferredReplica stubs partition 0 so that the leader redirects fetches
// with a rack ID to replica. The follower responds through handler, or from the
// log if handler is nil.
func stubPreferredReplica(env *testEnv, replica int32, log batchtest.Log, handler func(partitionFetch) *kmsg.FetchResponseTopicPartition) *stubPartition {
	stub := env.stub(0, log...)
	env.update(func() {
		stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			switch {
			case pf.node == follower && handler != nil:
				return handler(pf)
			case pf.node != follower && pf.rack == rack && pf.offset <= stub.hw:
				return redirectTo(replica, stub.hw)
			}
			return nil
		}
	})
	return stub
}

// stubQuietPartitions stubs n empty partitions whose leader redirects fetches with a rack
// to the follower.
func (env *testEnv) stubQuietPartitions(n int32) (stubs []*stubPartition) {
	for p := range n {
		require.NoError(env.t, env.MoveTopicPartition(topic, p, leader))
		stubs = append(stubs, env.stubFunc(p, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.node == leader && pf.rack == rack {
				return redirectTo(follower, pf.offset)
			}
			return nil
		}))
	}
	return stubs
}

// sourceHook records the source broker of each record.
type sourceHook struct {
	mu  sync.Mutex
	all []int32
}

func (h *sourceHook) OnFetchBatchRead(b kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, slices.Repeat([]int32{b.NodeID}, m.NumRecords)...)
}

func (h *sourceHook) take() []int32 {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := h.all
	h.all = nil
	return all
}

// sentBy returns the expected sourceHook entries for n records from one broker.
func sentBy(node int32, n int) []int32 { return slices.Repeat([]int32{node}, n) }
