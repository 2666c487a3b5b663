package cluster

import (
	"context"
	"errors"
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
	// configured holds the groups that may have configs.
	configured []string
	// pending holds the topics and groups of cancelled requests that got no response, until
	// the cluster shows that they exist.
	pending map[resource]bool
}

// resource is a topic or group.
type resource struct{ kind, name string }

const (
	kindTopic = "topic"
	kindGroup = "group"
)

// NewResources returns a tracker for resources whose names start with prefix.
func NewResources(prefix string) *Resources {
	return &Resources{prefix: prefix, pending: make(map[resource]bool)}
}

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

// AddGroupConfigs registers the configs of a group for cleanup.
func (m *Resources) AddGroupConfigs(group string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Contains(m.configured, group) {
		m.configured = append(m.configured, group)
	}
}

func (m *Resources) configuredGroups() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.configured)
}

// add registers a topic or group that e may have created.
func (m *Resources) add(e *wire.Exchange, r resource) {
	if r.kind == kindTopic {
		m.AddTopic(r.name)
	} else {
		m.AddGroup(r.name)
	}
	if errors.Is(e.Err, context.Canceled) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.pending[r] = true
	}
}

// deleted records that the cluster has deleted a resource, which it had thus created.
func (m *Resources) deleted(r resource) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.pending, r)
}

// mayAppear reports whether a cancelled request can still create a resource.
func (m *Resources) mayAppear(r resource) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.pending[r]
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
		m.observeCreateTopics(e, req)
	case *kmsg.MetadataRequest:
		m.observeMetadata(e, req)
	case *kmsg.InitProducerIDRequest:
		resp, ok := e.Response.(*kmsg.InitProducerIDResponse)
		ruledOut := ok && notCreated(resp.ErrorCode)
		if id := req.TransactionalID; id != nil && m.owns(*id) && !ruledOut {
			m.AddTransactionalID(*id)
		}
	case *kmsg.IncrementalAlterConfigsRequest:
		m.observeConfigs(e, req)
	default:
		if group, ruledOut := groupOf(e); group != "" && m.owns(group) && !ruledOut {
			m.add(e, resource{kindGroup, group})
		}
	}
}

// groupOf returns the group that a request can create, or "", and whether the response rules that out.
func groupOf(e *wire.Exchange) (group string, ruledOut bool) {
	switch req := e.Request.(type) {
	case *kmsg.JoinGroupRequest:
		resp, ok := e.Response.(*kmsg.JoinGroupResponse)
		return req.Group, ok && notCreated(resp.ErrorCode)
	case *kmsg.ShareGroupHeartbeatRequest:
		resp, ok := e.Response.(*kmsg.ShareGroupHeartbeatResponse)
		return req.GroupID, ok && notCreated(resp.ErrorCode)
	case *kmsg.OffsetCommitRequest:
		return req.Group, noneCommitted(e.Response)
	case *kmsg.TxnOffsetCommitRequest:
		return req.Group, noneCommitted(e.Response)
	}
	return "", false
}

// observeConfigs tracks the groups whose configs a request may have set.
func (m *Resources) observeConfigs(e *wire.Exchange, req *kmsg.IncrementalAlterConfigsRequest) {
	codes := configCodes(e.Response)
	for _, r := range req.Resources {
		if r.ResourceType == kmsg.ConfigResourceTypeGroupConfig && m.owns(r.ResourceName) && !notCreated(codes[r.ResourceName]) {
			m.AddGroupConfigs(r.ResourceName)
		}
	}
}

func (m *Resources) owns(name string) bool { return strings.HasPrefix(name, m.prefix) }

// observeCreateTopics tracks the requested topics.
func (m *Resources) observeCreateTopics(e *wire.Exchange, req *kmsg.CreateTopicsRequest) {
	codes := map[string]int16{}
	if resp, ok := e.Response.(*kmsg.CreateTopicsResponse); ok {
		for _, t := range resp.Topics {
			codes[t.Topic] = t.ErrorCode
		}
	}
	for _, t := range req.Topics {
		if m.owns(t.Topic) && !notCreated(codes[t.Topic]) {
			m.add(e, resource{kindTopic, t.Topic})
		}
	}
}

// observeMetadata tracks the topics that a Metadata request may have
// auto-created.
func (m *Resources) observeMetadata(e *wire.Exchange, req *kmsg.MetadataRequest) {
	if !req.AllowAutoTopicCreation {
		return
	}
	codes := map[string]int16{}
	if resp, ok := e.Response.(*kmsg.MetadataResponse); ok {
		for _, t := range resp.Topics {
			if t.Topic != nil {
				codes[*t.Topic] = t.ErrorCode
			}
		}
	}
	for _, t := range req.Topics {
		if t.Topic != nil && m.owns(*t.Topic) && !notCreated(codes[*t.Topic]) {
			m.add(e, resource{kindTopic, *t.Topic})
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
