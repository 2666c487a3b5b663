package harness

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/chanlock"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// NewPartition returns one unused partition; see [T.NewPartitions].
func (t *T) NewPartition(configs ...string) model.Partition {
	return t.NewPartitions(1, configs...)[0]
}

// NewPartitions returns n unused partitions of a new or shared topic, each with
// a leader. configs are topic configs in key=value form.
func (t *T) NewPartitions(n int32, configs ...string) []model.Partition {
	if t.Options().ReuseTopics && len(configs) == 0 && !t.Case.DedicatedTopics {
		out := t.sharedPartitions(n)
		for _, p := range out {
			t.RefreshLeader(p)
		}
		return out
	}
	name := t.newTopicName()
	t.create(name, n, configs)
	out := make([]model.Partition, n)
	for i := range n {
		out[i] = model.Partition{Topic: name, Index: i}
		t.RefreshLeader(out[i])
	}
	return out
}

// NewUnreplicatedPartition returns the partition of a new topic with one replica.
func (t *T) NewUnreplicatedPartition() model.Partition {
	p := model.Partition{Topic: t.newTopicName()}
	t.createReplicated(p.Topic, 1, 1, []string{"min.insync.replicas=1"}, false)
	t.RefreshLeader(p)
	return p
}

func (t *T) newTopicName() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	name := fmt.Sprintf("%s%s-%d", t.Options().Prefix, strings.ToLower(t.label()), t.Case.round+len(t.topics))
	t.topics = append(t.topics, name)
	return name
}

// label returns the part of resource names that is unique to this scenario,
// transaction version and attempt.
func (t *T) label() string {
	label := t.Case.ID + "-" + t.TxnVersion.String()
	attempt := t.attempt
	if t.markerless {
		attempt += 2 // two attempts may have run before the probe
	}
	if attempt > 1 {
		label += fmt.Sprintf("-%d", attempt)
	}
	return label
}

func (t *T) create(name string, partitions int32, configs []string) {
	t.CreateTopic(name, partitions, configs, false)
}

// CreateTopic creates a topic. Set recreate if a topic with that name was just
// deleted.
func (t *T) CreateTopic(name string, partitions int32, configs []string, recreate bool) {
	t.createReplicated(name, partitions, int16(min(3, len(t.Features().Brokers))), configs, recreate)
}

func (t *T) createReplicated(name string, partitions int32, replicas int16, configs []string, recreate bool) {
	if !t.Features().Supports(kmsg.CreateTopics, 0) {
		t.autoCreateTopic(name, partitions, configs)
		return
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 10_000
	req.Version = t.APIVersion(kmsg.CreateTopics, 7)
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = name
	topic.NumPartitions = partitions
	topic.ReplicationFactor = replicas
	settings := &topicSettings{fixed: map[string]string{}, rejected: t.run.refused.snapshot()}
	maps.Copy(settings.fixed, t.Options().TopicConfig)
	if topic.ReplicationFactor == 3 {
		setDefault(settings.fixed, "min.insync.replicas", "2")
	}
	for _, c := range configs {
		key, value, _ := strings.Cut(c, "=")
		settings.fixed[key] = value
	}
	req.Topics = append(req.Topics, topic)
	t.createWithRetry(req, settings, createOptions{customConfigs: len(configs) > 0, recreate: recreate})
	t.run.refused.add(settings.rejected)
}

// createOptions controls the handling of CreateTopics errors.
type createOptions struct {
	customConfigs bool // the scenario set configs, which the cluster may reject
	recreate      bool // the old topic may still exist: ZooKeeper brokers remove it from metadata first
}

// createWithRetry sends CreateTopics to any broker, and to the controller after
// NOT_CONTROLLER. If default configs are rejected, it retries without them.
func (t *T) createWithRetry(req *kmsg.CreateTopicsRequest, settings *topicSettings, opts createOptions) {
	broker := wire.Bootstrap
	retried := false
	code := int16(0)
	if !t.WaitUntil(t.Scale(SettleTimeout), "topic creation", func() bool {
		req.Topics[0].Configs = settings.configs()
		e := t.Do(broker, "admin", req)
		if e.Err != nil {
			t.StopRequestFailed("create topic", e)
		}
		resp := e.Response.(*kmsg.CreateTopicsResponse)
		if len(resp.Topics) != 1 {
			t.Inconclusivef("create topic: response has %d topics", len(resp.Topics))
		}
		result := &resp.Topics[0]
		code = result.ErrorCode
		switch {
		case code == 0, code == kerr.TopicAlreadyExists.Code && retried:
			return true
		case code == kerr.TopicAlreadyExists.Code && opts.recreate:
			return false
		case code == kerr.NotController.Code:
			broker = t.Controller()
		case isRetriableCreateError(code):
		case t.dropRejectedDefaults(settings, result):
			return false
		default:
			t.stopTopicRejected(req, result, settings, opts.customConfigs)
		}
		retried = true // the failed attempt may have created the topic
		return false
	}) {
		t.stopCreateTimedOut(code)
	}
}

// dropRejectedDefaults drops the default configs that may have caused a CreateTopics error and
// reports whether there were any.
func (t *T) dropRejectedDefaults(settings *topicSettings, result *kmsg.CreateTopicsResponseTopic) bool {
	if skipReasonOf(result.ErrorCode) == ReasonNotAuthorized || result.ErrorCode == kerr.TopicAlreadyExists.Code {
		return false
	}
	message := ""
	if result.ErrorMessage != nil {
		message = *result.ErrorMessage
	}
	names := settings.dropDefaults(message)
	if len(names) > 0 {
		t.Notef("a topic with %s was rejected: %s %s", strings.Join(names, ", "), wire.ErrorName(result.ErrorCode), message)
	}
	return len(names) > 0
}

// maxBrokerMessage limits the length of a quoted broker error message.
const maxBrokerMessage = 300

// stopTopicRejected stops the scenario after CreateTopics was rejected. It reports
// the explicit configs and the broker's message, which names the invalid one.
// customConfigs is true if the scenario set any of them.
func (t *T) stopTopicRejected(req *kmsg.CreateTopicsRequest, result *kmsg.CreateTopicsResponseTopic, settings *topicSettings, customConfigs bool) {
	what := "create topic " + req.Topics[0].Topic
	reason := skipReasonOf(result.ErrorCode)
	if reason == ReasonNotAuthorized {
		t.StopRejected(what, req, result.ErrorCode)
	}
	for i, key := range slices.Sorted(maps.Keys(settings.fixed)) {
		what += [2]string{" with ", ", "}[min(i, 1)] + key + "=" + settings.fixed[key]
	}
	what += ": " + wire.ErrorName(result.ErrorCode)
	if result.ErrorMessage != nil && *result.ErrorMessage != "" {
		what += fmt.Sprintf(": %.*s", maxBrokerMessage, *result.ErrorMessage)
	}
	if customConfigs && reason != "" {
		t.Skip(reason, what)
	}
	t.Inconclusivef("%s", what)
}

// isRetriableCreateError reports whether a topic creation error is retriable. That
// includes INVALID_REPLICATION_FACTOR: the factor never exceeds the probed
// broker count, so a broker must be temporarily down.
func isRetriableCreateError(code int16) bool {
	return wire.IsRetriable(code) || code == kerr.InvalidReplicationFactor.Code
}

// stopCreateTimedOut stops the scenario after topic creation timed out with the given
// last error.
func (t *T) stopCreateTimedOut(code int16) {
	t.InconclusiveCausef(CauseUnavailable, "the topic was not created in time: %v", kerr.ErrorForCode(code))
}

// Controller returns the controller ID from a Metadata response.
func (t *T) Controller() int32 {
	e := t.Do(wire.Bootstrap, "metadata", t.Features().BrokerMetadataRequest())
	if e.Err != nil {
		t.StopRequestFailed("metadata", e)
	}
	t.Client.UpdateBrokers(e.Response.(*kmsg.MetadataResponse))
	return e.Response.(*kmsg.MetadataResponse).ControllerID
}

func setDefault(m map[string]string, key, value string) {
	if _, ok := m[key]; !ok {
		m[key] = value
	}
}

// SharedPartitions is the minimum partition count of a shared topic; see
// [Options.ReuseTopics].
const SharedPartitions = 100

// partitionPool allocates each partition of the shared topics once, for clusters that
// limit the number of topics.
type partitionPool struct {
	mu     chanlock.Mutex // held while a topic is created
	topic  string
	next   int32 // first unallocated partition
	size   int32
	topics int // number of topics created
}

// sharedPartitions allocates n unused partitions of one shared topic. It creates
// a topic if too few remain.
func (t *T) sharedPartitions(n int32) []model.Partition {
	s := &t.run.shared
	if !s.mu.LockContext(t.ctx) {
		t.Inconclusivef("waiting for a shared topic: %v", t.ctx.Err())
	}
	defer s.mu.Unlock()
	if s.next+n > s.size {
		name := fmt.Sprintf("%sx-00-shared-%d", t.Options().Prefix, s.topics)
		s.topics++
		s.size = 0 // if creation fails, the next caller retries
		t.create(name, max(n, SharedPartitions), nil)
		s.topic = name
		s.next = 0
		s.size = max(n, SharedPartitions)
	}
	out := make([]model.Partition, n)
	for i := range out {
		out[i] = model.Partition{Topic: s.topic, Index: s.next}
		s.next++
	}
	return out
}

// autoCreateTopic auto-creates a topic with the broker's defaults through
// Metadata, for clusters without CreateTopics.
func (t *T) autoCreateTopic(name string, partitions int32, configs []string) {
	if len(configs) > 0 {
		t.Skip(ReasonAbsent, "the cluster does not support CreateTopics, required for a topic with "+strings.Join(configs, " "))
	}
	var topic kmsg.MetadataResponseTopic
	t.WaitUntil(t.Scale(SettleTimeout), "topic auto-creation", func() bool {
		topic = t.metadataOf(wire.Bootstrap, name, true)
		if topic.ErrorCode != 0 && !isRetriableCreateError(topic.ErrorCode) {
			t.StopRejected("Metadata for "+name, kmsg.NewPtrMetadataRequest(), topic.ErrorCode)
		}
		return topic.ErrorCode == 0
	})
	switch {
	case topic.ErrorCode == kerr.InvalidReplicationFactor.Code:
		t.stopCreateTimedOut(topic.ErrorCode)
	case topic.ErrorCode != 0 || len(topic.Partitions) < int(partitions):
		t.Skip(ReasonAbsent, "the cluster does not support CreateTopics and did not auto-create a suitable topic")
	}
}
