package rctest

import (
	"errors"
	"net"
	"strconv"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (env *Env) onMetadata(kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	env.mu.Lock()
	defer env.mu.Unlock()
	env.MetadataRequests++
	if env.DisconnectMetadata {
		return nil, errors.New("injected disconnect"), true
	}
	return nil, nil, false
}

// MetadataResponse builds a response for [Topic] with one {leader, leader epoch}
// pair per partition. It omits the topic if leaders is empty.
func (env *Env) MetadataResponse(kreq kmsg.Request, id [16]byte, leaders ...[2]int32) *kmsg.MetadataResponse {
	resp := kreq.ResponseKind().(*kmsg.MetadataResponse)
	resp.ClusterID = kmsg.StringPtr("kfake")
	for i, addr := range env.ListenAddrs() {
		host, port, _ := net.SplitHostPort(addr)
		b := kmsg.NewMetadataResponseBroker()
		n, _ := strconv.Atoi(port)
		b.NodeID = int32(i)
		b.Host = host
		b.Port = int32(n)
		resp.Brokers = append(resp.Brokers, b)
	}
	if len(leaders) == 0 {
		return resp
	}
	t := kmsg.NewMetadataResponseTopic()
	t.Topic = kmsg.StringPtr(Topic)
	t.TopicID = id
	for i, l := range leaders {
		p := kmsg.NewMetadataResponseTopicPartition()
		p.Partition = int32(i)
		p.Leader = l[0]
		p.LeaderEpoch = l[1]
		if l[0] < 0 {
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		}
		t.Partitions = append(t.Partitions, p)
	}
	resp.Topics = append(resp.Topics, t)
	return resp
}

// StubMetadata handles all Metadata requests with fn. nth is the number of
// earlier requests.
func (env *Env) StubMetadata(fn func(kreq *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse) {
	var nth atomic.Int32
	env.ControlKey(int16(kmsg.Metadata), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		return fn(kreq.(*kmsg.MetadataRequest), int(nth.Add(1)-1)), nil, true
	})
}

// StubLeaders makes Metadata return one {leader, leader epoch} pair per
// partition. The returned function replaces the pairs.
func (env *Env) StubLeaders(first ...[2]int32) (change func(...[2]int32)) {
	var now atomic.Pointer[[][2]int32]
	now.Store(&first)
	env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
		return env.MetadataResponse(req, env.TopicID, *now.Load()...)
	})
	return func(leaders ...[2]int32) { now.Store(&leaders) }
}

// Topology controls Metadata responses. It holds the leader and leader epoch of
// partition 0, and the ID of a broker to omit.
type Topology struct{ Leader, Epoch, Removed atomic.Int32 }

// StubTopology makes Metadata follow the result. At first, broker 0 leads in epoch 3.
func (env *Env) StubTopology() *Topology {
	var c Topology
	c.Epoch.Store(3)
	c.Removed.Store(-1)
	env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
		resp := env.MetadataResponse(req, env.TopicID, [2]int32{c.Leader.Load(), c.Epoch.Load()})
		for i, b := range resp.Brokers {
			if b.NodeID == c.Removed.Load() {
				resp.Brokers = append(resp.Brokers[:i], resp.Brokers[i+1:]...)
				break
			}
		}
		return resp
	})
	return &c
}
