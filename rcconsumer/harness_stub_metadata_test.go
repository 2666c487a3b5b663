package rcconsumer_test

import (
	"errors"
	"net"
	"strconv"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (env *testEnv) onMetadata(kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	env.mu.Lock()
	defer env.mu.Unlock()
	env.metadataRequests++
	if env.disconnectMetadata {
		return nil, errors.New("injected disconnect"), true
	}
	return nil, nil, false
}

// metadataResponse builds a response for [topic] with one {leader, leader epoch}
// pair per partition. It omits the topic if leaders is empty.
func (env *testEnv) metadataResponse(kreq kmsg.Request, id [16]byte, leaders ...[2]int32) *kmsg.MetadataResponse {
	resp := kreq.ResponseKind().(*kmsg.MetadataResponse)
	resp.ClusterID = kmsg.StringPtr("kfake")
	for i, addr := range env.ListenAddrs() {
		host, port, _ := net.SplitHostPort(addr)
		b := kmsg.NewMetadataResponseBroker()
		n, _ := strconv.Atoi(port)
		b.NodeID, b.Host, b.Port = int32(i), host, int32(n)
		resp.Brokers = append(resp.Brokers, b)
	}
	if len(leaders) == 0 {
		return resp
	}
	t := kmsg.NewMetadataResponseTopic()
	t.Topic, t.TopicID = kmsg.StringPtr(topic), id
	for i, l := range leaders {
		p := kmsg.NewMetadataResponseTopicPartition()
		p.Partition, p.Leader, p.LeaderEpoch = int32(i), l[0], l[1]
		if l[0] < 0 {
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		}
		t.Partitions = append(t.Partitions, p)
	}
	resp.Topics = append(resp.Topics, t)
	return resp
}

// stubMetadata handles all Metadata requests with fn. nth is the number of
// earlier requests.
func (env *testEnv) stubMetadata(fn func(kreq *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse) {
	var nth atomic.Int32
	env.ControlKey(int16(kmsg.Metadata), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		return fn(kreq.(*kmsg.MetadataRequest), int(nth.Add(1)-1)), nil, true
	})
}

// stubLeaders makes Metadata return one {leader, leader epoch} pair per
// partition. The returned function replaces the pairs.
func (env *testEnv) stubLeaders(first ...[2]int32) (change func(...[2]int32)) {
	var now atomic.Pointer[[][2]int32]
	now.Store(&first)
	env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
		return env.metadataResponse(req, env.topicID, *now.Load()...)
	})
	return func(leaders ...[2]int32) { now.Store(&leaders) }
}

// topology controls Metadata responses. It holds the leader and leader epoch of
// partition 0, and the ID of a broker to omit.
type topology struct{ leader, epoch, removed atomic.Int32 }

func (env *testEnv) stubTopology() *topology {
	var c topology
	c.epoch.Store(3)
	c.removed.Store(-1)
	env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
		resp := env.metadataResponse(req, env.topicID, [2]int32{c.leader.Load(), c.epoch.Load()})
		for i, b := range resp.Brokers {
			if b.NodeID == c.removed.Load() {
				resp.Brokers = append(resp.Brokers[:i], resp.Brokers[i+1:]...)
				break
			}
		}
		return resp
	})
	return &c
}
