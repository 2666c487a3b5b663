package cluster

import (
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// Resources tracks the topics, transactional IDs and groups that a run created,
// including those whose request had an unknown outcome. See [Resources.Observe].
type Resources struct {
	prefix string // name prefix of the run's resources

	mu     sync.Mutex
	topics []string
	ids    []string
	groups []string
}

// NewResources returns a tracker for resources whose names start with prefix.
func NewResources(prefix string) *Resources { return &Resources{prefix: prefix} }

// AddTopic registers a topic for cleanup.
func (m *Resources) AddTopic(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.topics = append(m.topics, name)
}

// AddTransactionalID registers a transactional ID for cleanup.
func (m *Resources) AddTransactionalID(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ids = append(m.ids, id)
}

// AddGroup registers a group for cleanup.
func (m *Resources) AddGroup(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.groups = append(m.groups, name)
}

// all returns the tracked names, sorted and deduplicated.
func (m *Resources) all() (ids, groups, topics []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	unique := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	return unique(m.ids), unique(m.groups), unique(m.topics)
}

// notCreatedCodes are the error codes that guarantee that a request created
// nothing. Other codes are ambiguous. For example, a coordinator that fails to
// replicate a new ID in time returns COORDINATOR_NOT_AVAILABLE but keeps the ID.
var notCreatedCodes = []int16{
	kerr.TopicAuthorizationFailed.Code, kerr.GroupAuthorizationFailed.Code, kerr.ClusterAuthorizationFailed.Code,
	kerr.TransactionalIDAuthorizationFailed.Code, kerr.TopicAlreadyExists.Code, kerr.InvalidConfig.Code,
	kerr.PolicyViolation.Code, kerr.InvalidPartitions.Code, kerr.InvalidReplicationFactor.Code,
	kerr.InvalidTopicException.Code, kerr.InvalidTransactionTimeout.Code, kerr.UnsupportedVersion.Code,
	kerr.ThrottlingQuotaExceeded.Code, kerr.CoordinatorLoadInProgress.Code,
}

func notCreated(code int16) bool { return slices.Contains(notCreatedCodes, code) }

// Observe tracks the resources that a request may have created, unless the
// response rules that out. It is called for every exchange of a scenario.
func (m *Resources) Observe(e *wire.Exchange) {
	if e.Sent.IsZero() {
		return // the request was never sent
	}
	switch req := e.Request.(type) {
	case *kmsg.CreateTopicsRequest:
		resp, _ := e.Response.(*kmsg.CreateTopicsResponse)
		m.observeCreateTopics(req, resp)
	case *kmsg.MetadataRequest:
		resp, _ := e.Response.(*kmsg.MetadataResponse)
		m.observeMetadata(req, resp)
	case *kmsg.InitProducerIDRequest:
		resp, ok := e.Response.(*kmsg.InitProducerIDResponse)
		if id := req.TransactionalID; id != nil && m.owns(*id) && (!ok || !notCreated(resp.ErrorCode)) {
			m.AddTransactionalID(*id)
		}
	case *kmsg.JoinGroupRequest:
		resp, ok := e.Response.(*kmsg.JoinGroupResponse)
		if m.owns(req.Group) && (!ok || !notCreated(resp.ErrorCode)) {
			m.AddGroup(req.Group)
		}
	case *kmsg.OffsetCommitRequest:
		if m.owns(req.Group) && !noneCommitted(e.Response) {
			m.AddGroup(req.Group)
		}
	case *kmsg.TxnOffsetCommitRequest:
		if m.owns(req.Group) && !noneCommitted(e.Response) {
			m.AddGroup(req.Group)
		}
	}
}

func (m *Resources) owns(name string) bool { return strings.HasPrefix(name, m.prefix) }

// observeCreateTopics tracks the requested topics. resp is nil if no response
// arrived.
func (m *Resources) observeCreateTopics(req *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
	codes := map[string]int16{}
	if resp != nil {
		for _, t := range resp.Topics {
			codes[t.Topic] = t.ErrorCode
		}
	}
	for _, t := range req.Topics {
		if m.owns(t.Topic) && !notCreated(codes[t.Topic]) {
			m.AddTopic(t.Topic)
		}
	}
}

// observeMetadata tracks the topics that a Metadata request may have
// auto-created.
func (m *Resources) observeMetadata(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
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
		if t.Topic != nil && m.owns(*t.Topic) && !notCreated(codes[*t.Topic]) {
			m.AddTopic(*t.Topic)
		}
	}
}

// noneCommitted reports whether the coordinator definitely rejected every
// offset. Any accepted offset creates the group.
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
	return len(codes) > 0 && !slices.ContainsFunc(codes, func(code int16) bool { return !notCreated(code) })
}
