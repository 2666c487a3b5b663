package harness

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

const (
	// finalEpoch leaves a share group, or closes a share session.
	finalEpoch = -1
	// assignmentTimeout allows for the creation of the share state topic, after which Apache
	// Kafka may take 30 s to try an assignment again.
	assignmentTimeout = 45 * time.Second
	// shareMaxWait is the max wait of a ShareFetch. It is not scaled, because locks are not.
	shareMaxWait = 250 * time.Millisecond
	// RecordLimitVersion is the first ShareFetch version with [ShareLimit.Exact] (KIP-1206).
	RecordLimitVersion = 2
)

// ShareMember is a member of a [ShareGroup] that reads one partition. It sends heartbeats only
// while it fetches.
type ShareMember struct {
	g         *ShareGroup
	id        string
	partition model.Partition

	epoch       int32 // 0 joins the group
	assigned    bool
	heartbeatAt time.Time // when the next is due

	// The share session is with broker. Epoch 0 opens a new one.
	broker       int32
	sessionEpoch int32
}

func (g *ShareGroup) newMember(p model.Partition) *ShareMember {
	var uuid [16]byte
	_, _ = rand.Read(uuid[:]) // never fails; see crypto/rand
	m := &ShareMember{g: g, id: base64.RawURLEncoding.EncodeToString(uuid[:]), partition: p}
	g.members = append(g.members, m)
	return m
}

// Join adds a member, and waits until it is assigned p, which is the only partition of its topic.
func (g *ShareGroup) Join(p model.Partition) *ShareMember {
	m := g.newMember(p)
	if !g.t.WaitUntil(g.t.Scale(assignmentTimeout), "an assignment in "+g.Name, func() bool {
		m.heartbeat()
		return m.assigned
	}) {
		g.t.InconclusiveCausef(CauseUnavailable, "%s did not assign %s; %s", g.Name, p, shareStateHint)
	}
	return m
}

func (m *ShareMember) heartbeatRequest(epoch int32) *kmsg.ShareGroupHeartbeatRequest {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.Version = m.g.t.Features().MaxVersion(kmsg.ShareGroupHeartbeat, 1)
	req.GroupID = m.g.Name
	req.MemberID = m.id
	req.MemberEpoch = epoch
	req.SubscribedTopicNames = []string{m.partition.Topic}
	return req
}

func heartbeatCode(resp kmsg.Response) int16 {
	return resp.(*kmsg.ShareGroupHeartbeatResponse).ErrorCode
}

func (m *ShareMember) heartbeat() {
	r := m.g.send(m.heartbeatRequest(m.epoch), heartbeatCode)
	if r.HasError([]*kerr.Error{kerr.UnknownMemberID, kerr.FencedMemberEpoch}) { // it was idle for too long
		r = m.g.send(m.heartbeatRequest(0), heartbeatCode)
	}
	if !r.OK() {
		r.Stop(m.g.t, "ShareGroupHeartbeat for "+m.g.Name)
	}
	resp := r.Exchange.Response.(*kmsg.ShareGroupHeartbeatResponse)
	m.epoch = resp.MemberEpoch
	m.heartbeatAt = time.Now().Add(time.Duration(resp.HeartbeatIntervalMillis) * time.Millisecond)
	if resp.Assignment != nil {
		m.assigned = len(resp.Assignment.TopicPartitions) > 0
	}
}

// ShareLimit limits the records that one ShareFetch acquires.
type ShareLimit struct {
	Records int32
	Exact   bool  // split a batch instead of exceeding the limit
	Bytes   int32 // of the response; default 1 MiB
}

// ShareFetchResult is the partition of a ShareFetch response. It is empty if the response omits it.
type ShareFetchResult struct {
	kmsg.ShareFetchResponseTopicPartition
	Broker    int32
	Lock      time.Duration // of the acquired records
	Throttled time.Duration // which Fetch has waited for
}

// sessionErrors are the errors after which a new share session may succeed.
var sessionErrors = []*kerr.Error{kerr.ShareSessionNotFound, kerr.InvalidShareSessionEpoch, kerr.ShareSessionLimitReached, kerr.FencedStateEpoch}

// Fetch sends a ShareFetch to the leader, and retries retriable errors. The caller handles other
// errors of the partition, apart from a missing ACL.
func (m *ShareMember) Fetch(limit ShareLimit) (result ShareFetchResult) {
	t := m.g.t
	if !time.Now().Before(m.heartbeatAt) {
		m.heartbeat()
	}
	var r Response
	if !t.WaitUntil(t.Scale(SettleTimeout), "a ShareFetch response", func() bool {
		result, r = m.tryFetch(limit)
		retry := wire.IsRetriable(r.Code) || r.HasError(sessionErrors)
		if retry {
			t.RefreshLeader(m.partition)
		}
		return !retry
	}) {
		t.InconclusiveCausef(CauseUnavailable, "ShareFetch for %s: still %s", m.partition, r)
	}
	if r.Code != result.ErrorCode || skipReasonOf(r.Code) == ReasonNotAuthorized {
		r.Stop(t, "ShareFetch for "+m.partition.String())
	}
	result.Throttled = time.Duration(r.Exchange.ThrottleMillis()) * time.Millisecond
	t.Sleep(result.Throttled, "the end of the throttle time")
	return result
}

func (m *ShareMember) tryFetch(limit ShareLimit) (ShareFetchResult, Response) {
	t, p := m.g.t, m.partition
	if leader := t.Leader(p); leader != m.broker {
		m.broker = leader
		m.sessionEpoch = 0
	}
	req := kmsg.NewPtrShareFetchRequest()
	req.Version = t.APIVersion(kmsg.ShareFetch, RecordLimitVersion)
	req.GroupID = &m.g.Name
	req.MemberID = &m.id
	req.ShareSessionEpoch = m.sessionEpoch
	req.MaxWaitMillis = int32(shareMaxWait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = cmp.Or(limit.Bytes, 1<<20)
	req.MaxRecords = limit.Records
	req.BatchSize = limit.Records
	if limit.Exact {
		req.ShareAcquireMode = 1
	}
	req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: t.TopicID(p), Partitions: []kmsg.ShareFetchRequestTopicPartition{{Partition: p.Index}}}}

	e := m.send(req)
	resp := e.Response.(*kmsg.ShareFetchResponse)
	m.advanceSession(resp.ErrorCode)
	result := ShareFetchResult{Broker: m.broker, Lock: time.Duration(resp.AcquisitionLockTimeoutMillis) * time.Millisecond}
	for _, topic := range resp.Topics {
		for _, partition := range topic.Partitions {
			if len(resp.Topics) > 1 || len(topic.Partitions) > 1 || topic.TopicID != req.Topics[0].TopicID || partition.Partition != p.Index {
				t.ExpectSafe(Must, false, p, -1, "a ShareFetch response for the requested partition", "another partition, or several")
				t.Stop(Fail, "")
			}
			result.ShareFetchResponseTopicPartition = partition
		}
	}
	return result, Response{Exchange: e, Code: cmp.Or(resp.ErrorCode, result.ErrorCode)}
}

// send uses the member's own connection, because a share session ends with it.
func (m *ShareMember) send(req kmsg.Request) *wire.Exchange {
	e := m.g.t.Do(m.broker, "member "+m.id, req)
	if e.Err != nil {
		m.g.t.StopRequestFailed(kmsg.NameForKey(req.Key()), e)
	}
	return e
}

// advanceSession follows a response with the given top-level error code.
func (m *ShareMember) advanceSession(code int16) {
	m.sessionEpoch++
	if code != 0 {
		m.sessionEpoch = 0
	}
}

// Acknowledgement has one acknowledge type for each offset of a range.
type Acknowledgement = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch

// Acknowledge sends a ShareAcknowledge with ascending ranges. Any error stops the scenario,
// because records may then stay locked for longer than it waits.
func (m *ShareMember) Acknowledge(acks []Acknowledgement) {
	t, p := m.g.t, m.partition
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.Version = t.APIVersion(kmsg.ShareAcknowledge, 2)
	req.GroupID = &m.g.Name
	req.MemberID = &m.id
	req.ShareSessionEpoch = m.sessionEpoch
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{
		TopicID: t.TopicID(p), Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{Partition: p.Index, AcknowledgementBatches: acks}},
	}}
	resp := m.send(req).Response.(*kmsg.ShareAcknowledgeResponse)
	m.advanceSession(resp.ErrorCode)
	code := resp.ErrorCode
	for _, topic := range resp.Topics {
		for _, partition := range topic.Partitions {
			code = cmp.Or(code, partition.ErrorCode)
		}
	}
	if code != 0 {
		t.StopRejected("ShareAcknowledge for "+p.String(), req, code)
	}
}

// CloseSession closes the open share session, which releases the member's records.
func (m *ShareMember) CloseSession() {
	m.sessionEpoch = finalEpoch
	m.Acknowledge(nil)
}
