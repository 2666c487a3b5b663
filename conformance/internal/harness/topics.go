package harness

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// NewPartition makes a topic with one partition.
func (t *T) NewPartition(configs ...string) model.Partition {
	return t.NewPartitions(1, configs...)[0]
}

// NewPartitions makes a topic with n partitions, each with a leader. configs are
// topic configurations, as key=value.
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

func (t *T) newTopicName() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	name := fmt.Sprintf("%s%s-%d", t.Options().Prefix, strings.ToLower(t.label()), len(t.topics))
	t.topics = append(t.topics, name)
	return name
}

// label tells the names of what the trial makes from those of other trials, the
// first attempt at the same scenario included: what that left must not be met.
func (t *T) label() string {
	label := t.Case.ID + "-" + t.TxnVersion.String()
	if t.attempt > 1 {
		label += fmt.Sprintf("-%d", t.attempt)
	}
	return label
}

func (t *T) create(name string, partitions int32, configs []string) {
	t.CreateTopic(name, partitions, configs, false)
}

// CreateTopic makes a topic; anew says that one of that name was deleted just now.
func (t *T) CreateTopic(name string, partitions int32, configs []string, anew bool) {
	if !t.Features().Supports(kmsg.CreateTopics, 0) {
		t.createByAsking(name, partitions, configs)
		return
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 10_000
	req.Version = t.APIVersion(kmsg.CreateTopics, 7)
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions = name, partitions
	topic.ReplicationFactor = int16(min(3, len(t.Features().Brokers)))
	settings := &topicSettings{fixed: map[string]string{}, refused: t.run.refused.known()}
	maps.Copy(settings.fixed, t.Options().TopicConfig)
	if topic.ReplicationFactor == 3 {
		setDefault(settings.fixed, "min.insync.replicas", "2")
	}
	for _, c := range configs {
		key, value, _ := strings.Cut(c, "=")
		settings.fixed[key] = value
	}
	req.Topics = append(req.Topics, topic)
	t.untilCreated(req, settings, creation{own: len(configs) > 0, anew: anew})
	t.run.refused.learn(settings.refused)
}

// creation is what to make of the answers to CreateTopics.
type creation struct {
	own  bool // settings are the scenario's own, which a cluster may decline
	anew bool // the topic may still be there: brokers with ZooKeeper delete it from their metadata first
}

// untilCreated sends the request to whoever is asked first: brokers hand it on
// to the controller, and those that do not say so. Defaults that are refused are
// left out.
func (t *T) untilCreated(req *kmsg.CreateTopicsRequest, settings *topicSettings, how creation) {
	broker, again, code := wire.Bootstrap, false, int16(0)
	if !t.WaitUntil(t.Scale(SettleTimeout), "the creation of a topic", func() bool {
		req.Topics[0].Configs = settings.configs()
		e := t.Do(broker, "admin", req)
		if e.Err != nil {
			t.StopRequestFailed("create topic", e)
		}
		resp := e.Response.(*kmsg.CreateTopicsResponse)
		if len(resp.Topics) != 1 {
			t.Inconclusivef("create topic: an answer with %d topics", len(resp.Topics))
		}
		made := &resp.Topics[0]
		switch code = made.ErrorCode; {
		case code == 0, code == kerr.TopicAlreadyExists.Code && again:
			return true
		case code == kerr.TopicAlreadyExists.Code && how.anew:
			return false
		case code == kerr.NotController.Code:
			broker = t.Controller()
		case creationPasses(code):
		case t.yields(settings, made):
			return false
		default:
			t.refusedTopic(req, made, settings, how.own)
		}
		again = true // an attempt may have been carried out in spite of its error
		return false
	}) {
		t.notCreated(code)
	}
}

// yields gives up defaults that a cluster may have refused a topic for, and
// reports whether there were any.
func (t *T) yields(settings *topicSettings, answer *kmsg.CreateTopicsResponseTopic) bool {
	if refusal(answer.ErrorCode) == ReasonNotAuthorized || answer.ErrorCode == kerr.TopicAlreadyExists.Code {
		return false
	}
	message := ""
	if answer.ErrorMessage != nil {
		message = *answer.ErrorMessage
	}
	names := settings.yield(message)
	if len(names) > 0 {
		t.Notef("a topic with %s is refused: %s %s", strings.Join(names, ", "), wire.ErrorName(answer.ErrorCode), message)
	}
	return len(names) > 0
}

// brokerText bounds what is told of a broker's own words.
const brokerText = 300

// refusedTopic ends the script for a topic that may not be made: with the
// settings that are not the checker's defaults, and the broker's words, which name
// the one that it does not take. own says that some are the scenario's.
func (t *T) refusedTopic(req *kmsg.CreateTopicsRequest, answer *kmsg.CreateTopicsResponseTopic, settings *topicSettings, own bool) {
	what, reason := "create topic "+req.Topics[0].Topic, refusal(answer.ErrorCode)
	if reason == ReasonNotAuthorized {
		t.StopRejected(what, req, answer.ErrorCode)
	}
	for i, key := range slices.Sorted(maps.Keys(settings.fixed)) {
		what += [2]string{" with ", ", "}[min(i, 1)] + key + "=" + settings.fixed[key]
	}
	what += ": " + wire.ErrorName(answer.ErrorCode)
	if answer.ErrorMessage != nil && *answer.ErrorMessage != "" {
		what += fmt.Sprintf(": %.*s", brokerText, *answer.ErrorMessage)
	}
	if own && reason != "" {
		t.Skip(reason, what)
	}
	t.Inconclusivef("%s", what)
}

// creationPasses reports whether the error of a creation passes with time. That
// of too few brokers does: nothing asks for more replicas than the probe found
// brokers, so one of these is away, which is no reason to skip anything.
func creationPasses(code int16) bool {
	return wire.IsRetriable(code) || code == kerr.InvalidReplicationFactor.Code
}

// notCreated ends the script for the last answer before its time was over.
func (t *T) notCreated(code int16) {
	t.InconclusiveCausef(CauseUnavailable, "the topic was not created in time: %v", kerr.ErrorForCode(code))
}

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

// SharedPartitions is how many a topic has that scenarios share, see
// [Options.ReuseTopics].
const SharedPartitions = 100

// shared hands out partitions of topics that scenarios share, each once: for
// clusters that allow few topics.
type shared struct {
	mu     sync.Mutex
	topic  string
	next   int32 // the first partition of topic that nobody has
	size   int32
	topics int // made so far
}

// sharedPartitions are n partitions of one topic of the run that no trial had
// before. The topic is made if there is none with so many left.
func (t *T) sharedPartitions(n int32) []model.Partition {
	s := &t.run.shared
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next+n > s.size {
		name := fmt.Sprintf("%sx-00-shared-%d", t.Options().Prefix, s.topics)
		s.topics++
		s.size = 0 // if it cannot be made, the next one who asks tries again
		t.create(name, max(n, SharedPartitions), nil)
		s.topic, s.next, s.size = name, 0, max(n, SharedPartitions)
	}
	out := make([]model.Partition, n)
	for i := range out {
		out[i] = model.Partition{Topic: s.topic, Index: s.next}
		s.next++
	}
	return out
}

// createByAsking makes a topic where no request does: brokers without
// CreateTopics make one that somebody asks for, as they like it.
func (t *T) createByAsking(name string, partitions int32, configs []string) {
	if len(configs) > 0 {
		t.Skip(ReasonUnsupportedAPI, "the cluster has no CreateTopics, for a topic with "+strings.Join(configs, " "))
	}
	var topic kmsg.MetadataResponseTopic
	t.WaitUntil(t.Scale(SettleTimeout), "a topic that is made when it is asked for", func() bool {
		topic = t.metadataOf(wire.Bootstrap, name, true)
		if topic.ErrorCode != 0 && !creationPasses(topic.ErrorCode) {
			t.StopRejected("metadata of "+name, kmsg.NewPtrMetadataRequest(), topic.ErrorCode)
		}
		return topic.ErrorCode == 0
	})
	switch {
	case topic.ErrorCode == kerr.InvalidReplicationFactor.Code:
		t.notCreated(topic.ErrorCode)
	case topic.ErrorCode != 0 || len(topic.Partitions) < int(partitions):
		t.Skip(ReasonUnsupportedAPI, "the cluster has no CreateTopics, and makes no topic that is asked for as it has to be")
	}
}
