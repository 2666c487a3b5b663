package cluster

import (
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// Resources is what a run has made on the cluster, or may have made: the answer never
// came. See [Resources.Observe].
type Resources struct {
	prefix string // of the run's names

	mu     sync.Mutex
	topics []string
	ids    []string
	groups []string
}

func NewResources(prefix string) *Resources { return &Resources{prefix: prefix} }

func (m *Resources) AddTopic(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.topics = append(m.topics, name)
}

func (m *Resources) AddTransactionalID(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ids = append(m.ids, id)
}

func (m *Resources) AddGroup(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.groups = append(m.groups, name)
}

// all is everything that was made, each once.
func (m *Resources) all() (ids, groups, topics []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	once := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	return once(m.ids), once(m.groups), once(m.topics)
}

// nothingMade are the errors with which a broker says that it made nothing.
// Others leave that open: a coordinator that could not replicate a new ID in time
// says COORDINATOR_NOT_AVAILABLE, and has it all the same.
var nothingMade = []int16{
	kerr.TopicAuthorizationFailed.Code, kerr.GroupAuthorizationFailed.Code, kerr.ClusterAuthorizationFailed.Code,
	kerr.TransactionalIDAuthorizationFailed.Code, kerr.TopicAlreadyExists.Code, kerr.InvalidConfig.Code,
	kerr.PolicyViolation.Code, kerr.InvalidPartitions.Code, kerr.InvalidReplicationFactor.Code,
	kerr.InvalidTopicException.Code, kerr.InvalidTransactionTimeout.Code, kerr.UnsupportedVersion.Code,
	kerr.ThrottlingQuotaExceeded.Code, kerr.CoordinatorLoadInProgress.Code,
}

func nothingMadeBy(code int16) bool { return slices.Contains(nothingMade, code) }

// Observe is called with every exchange of a trial. What its request may have made
// is noted, unless the answer says that nothing was made.
func (m *Resources) Observe(e *wire.Exchange) {
	if e.Sent.IsZero() {
		return // nobody heard of it
	}
	switch req := e.Request.(type) {
	case *kmsg.CreateTopicsRequest:
		resp, _ := e.Response.(*kmsg.CreateTopicsResponse)
		m.created(req, resp)
	case *kmsg.MetadataRequest:
		resp, _ := e.Response.(*kmsg.MetadataResponse)
		m.asked(req, resp)
	case *kmsg.InitProducerIDRequest:
		resp, ok := e.Response.(*kmsg.InitProducerIDResponse)
		if id := req.TransactionalID; id != nil && m.ours(*id) && (!ok || !nothingMadeBy(resp.ErrorCode)) {
			m.AddTransactionalID(*id)
		}
	case *kmsg.JoinGroupRequest:
		resp, ok := e.Response.(*kmsg.JoinGroupResponse)
		if m.ours(req.Group) && (!ok || !nothingMadeBy(resp.ErrorCode)) {
			m.AddGroup(req.Group)
		}
	case *kmsg.OffsetCommitRequest:
		if m.ours(req.Group) && !noneCommitted(e.Response) {
			m.AddGroup(req.Group)
		}
	case *kmsg.TxnOffsetCommitRequest:
		if m.ours(req.Group) && !noneCommitted(e.Response) {
			m.AddGroup(req.Group)
		}
	}
}

func (m *Resources) ours(name string) bool { return strings.HasPrefix(name, m.prefix) }

// created notes topics of a creation; resp is nil without an answer.
func (m *Resources) created(req *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
	codes := map[string]int16{}
	if resp != nil {
		for _, t := range resp.Topics {
			codes[t.Topic] = t.ErrorCode
		}
	}
	for _, t := range req.Topics {
		if m.ours(t.Topic) && !nothingMadeBy(codes[t.Topic]) {
			m.AddTopic(t.Topic)
		}
	}
}

// asked notes topics that brokers may make because somebody asks for them.
func (m *Resources) asked(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	if !req.AllowAutoTopicCreation {
		return
	}
	codes := map[string]int16{}
	if resp != nil {
		for _, t := range resp.Topics {
			if t.Topic != nil {
				codes[*t.Topic] = t.ErrorCode
			}
		}
	}
	for _, t := range req.Topics {
		if t.Topic != nil && m.ours(*t.Topic) && !nothingMadeBy(codes[*t.Topic]) {
			m.AddTopic(*t.Topic)
		}
	}
}

// noneCommitted reports whether a coordinator took none of the offsets: the first
// one that it takes makes the group.
func noneCommitted(resp kmsg.Response) bool {
	var codes []int16
	switch resp := resp.(type) {
	case *kmsg.OffsetCommitResponse:
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
	case *kmsg.TxnOffsetCommitResponse:
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
	}
	return len(codes) > 0 && !slices.ContainsFunc(codes, func(code int16) bool { return !nothingMadeBy(code) })
}
