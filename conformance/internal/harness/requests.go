package harness

import (
	"errors"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/trace"
	"example.com/readcommitted/conformance/internal/wire"
)

// PollInterval is the initial interval at which a condition is polled.
const PollInterval = 10 * time.Millisecond

// Do sends a request on the connection named by lane and traces the exchange.
// While broker faults are active, requests to [wire.Bootstrap] are retried on
// other brokers.
func (t *T) Do(broker int32, lane string, req kmsg.Request) *wire.Exchange {
	var e *wire.Exchange
	if broker == wire.Bootstrap && t.BrokerFaultsActive() {
		e = t.sendToAnyBroker(lane, req)
	} else {
		e = t.exchange(broker, lane, 0, req)
	}
	t.RecordExchange(e)
	return e
}

func (t *T) recordStep(s trace.Step) {
	entry := s.Entry()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trace.Add(entry)
	if s.Exchange != nil {
		t.result.Throttled += time.Duration(s.Exchange.ThrottleMillis()) * time.Millisecond
	}
}

// APIVersion returns the highest version of an API, up to limit, that all
// brokers support. It skips the scenario if there is none.
func (t *T) APIVersion(key kmsg.Key, limit int16) int16 {
	v := t.Features().MaxVersion(key, limit)
	if v < 0 {
		t.Skip(ReasonAbsent, "the cluster does not support "+key.Name())
	}
	return v
}

// AnyVersion is the [T.APIVersion] limit that allows every version.
const AnyVersion = math.MaxInt16

// Sleep pauses for d. It stops the scenario if the context ends first.
func (t *T) Sleep(d time.Duration, waitsFor string) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-t.ctx.Done():
		t.Inconclusivef("waiting for %s: %v", waitsFor, t.ctx.Err())
	case <-timer.C:
	}
}

// WaitUntil polls a condition and reports whether it became true within limit. An evaluation can be
// slow, and then describes its start. So it gives up only after one that began after the limit.
func (t *T) WaitUntil(limit time.Duration, what string, condition func() bool) bool {
	deadline := time.Now().Add(limit)
	for wait := PollInterval; ; wait = min(2*wait, 10*PollInterval) {
		expired := !time.Now().Before(deadline)
		if condition() {
			return true
		}
		if expired {
			t.MarkOverdue()
			return false
		}
		t.Sleep(wait, what)
	}
}

// SettleTimeout limits the wait for asynchronous broker work, such as writing
// markers.
const SettleTimeout = 10 * time.Second

// Leader returns a partition's leader, from the cache if possible.
func (t *T) Leader(p model.Partition) int32 {
	t.mu.Lock()
	leader := t.stateLocked(p).leader
	t.mu.Unlock()
	if leader >= 0 {
		return leader
	}
	return t.RefreshLeader(p)
}

// RefreshLeader polls Metadata until the partition has a leader and returns that
// leader.
func (t *T) RefreshLeader(p model.Partition) int32 {
	leader, epoch := int32(-1), int32(-1)
	var id [16]byte
	if !t.WaitUntil(t.Scale(SettleTimeout), "a leader of "+p.String(), func() bool {
		topic := t.TopicMetadata(p.Topic)
		if skipReasonOf(topic.ErrorCode) == ReasonNotAuthorized {
			t.StopRejected("Metadata for "+p.Topic, kmsg.NewPtrMetadataRequest(), topic.ErrorCode)
		}
		for _, partition := range topic.Partitions {
			if partition.Partition == p.Index && partition.ErrorCode == 0 {
				leader = partition.Leader
				epoch = partition.LeaderEpoch
				id = topic.TopicID
			}
		}
		return leader >= 0
	}) {
		t.InconclusiveCausef(CauseUnavailable, "%s has no leader", p)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	state.setLeader(leader, epoch, len(t.Features().Brokers) == 1)
	state.topicID = id
	return leader
}

// TopicMetadata requests a topic's metadata from any broker.
func (t *T) TopicMetadata(topic string) kmsg.MetadataResponseTopic {
	return t.TopicMetadataFrom(wire.Bootstrap, topic)
}

// TopicMetadataFrom requests a topic's metadata from the given broker.
func (t *T) TopicMetadataFrom(broker int32, topic string) kmsg.MetadataResponseTopic {
	return t.metadataOf(broker, topic, false)
}

// metadataOf requests a topic's metadata, optionally allowing auto-creation.
func (t *T) metadataOf(broker int32, topic string, create bool) kmsg.MetadataResponseTopic {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = t.APIVersion(kmsg.Metadata, 12)
	req.AllowAutoTopicCreation = create
	wanted := kmsg.NewMetadataRequestTopic()
	wanted.Topic = kmsg.StringPtr(topic)
	req.Topics = append(req.Topics, wanted)
	e := t.Do(broker, "metadata", req)
	if e.Err != nil {
		t.StopRequestFailed("metadata", e)
	}
	resp := e.Response.(*kmsg.MetadataResponse)
	t.Client.UpdateBrokers(resp)
	if len(resp.Topics) == 0 {
		return kmsg.MetadataResponseTopic{ErrorCode: kerr.UnknownTopicOrPartition.Code}
	}
	return resp.Topics[0]
}

// Coordinator returns the coordinator of a transactional ID or group.
func (t *T) Coordinator(key string, kind int8) int32 {
	req := t.Features().FindCoordinatorRequest(key, kind)
	broker := int32(-1)
	if !t.WaitUntil(t.Scale(SettleTimeout), "the coordinator of "+key, func() bool {
		e := t.Do(wire.Bootstrap, "metadata", req)
		if e.Err != nil {
			t.StopRequestFailed("FindCoordinator", e)
		}
		resp := e.Response.(*kmsg.FindCoordinatorResponse)
		switch {
		case resp.ErrorCode == 0:
			broker = resp.NodeID
			t.Client.UpdateBrokers(&kmsg.MetadataResponse{Brokers: []kmsg.MetadataResponseBroker{{NodeID: resp.NodeID, Host: resp.Host, Port: resp.Port}}})
		case !wire.IsRetriable(resp.ErrorCode):
			t.StopRejected("FindCoordinator for "+key, req, resp.ErrorCode)
		}
		return broker >= 0
	}) {
		t.InconclusiveCausef(CauseUnavailable, "%s has no coordinator", key)
	}
	return broker
}

// RecordExchange adds a request and its response to the trace.
func (t *T) RecordExchange(e *wire.Exchange) { t.recordStep(trace.Step{Exchange: e}) }

// RecentExchanges returns the latest trace lines about a partition.
func (t *T) RecentExchanges(p model.Partition) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.trace.Last(trace.MaxEvidenceLines, p)
}

// SendAndDisconnect sends a request on a new connection and closes the
// connection without reading the response.
func (t *T) SendAndDisconnect(broker int32, req kmsg.Request) *wire.Exchange {
	conn, err := t.Client.Dial(t.Context(), broker)
	if err != nil {
		t.InconclusiveCausef(CauseOfError(err), "connecting to broker %d: %v", broker, err)
	}
	defer conn.Close()
	e := conn.SendAndClose(t.Context(), req)
	t.run.Resources.Observe(e)
	t.RecordExchange(e)
	if !errors.Is(e.Err, wire.ErrDisconnected) {
		t.StopRequestFailed(kmsg.NameForKey(req.Key()), e)
	}
	return e
}
