package harness

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// topicDefaults overrides cluster defaults that could break scenarios. Records
// must be retained, need no key, not be recompressed, and may have old
// timestamps.
var topicDefaults = map[string]string{
	"cleanup.policy":                  "delete",
	"retention.ms":                    "-1",
	"retention.bytes":                 "-1",
	"compression.type":                "producer",
	"message.timestamp.before.max.ms": "31536000000", // one year; the default would defer to the deprecated config
}

// compactionDefaults extends topicDefaults for compacted topics.
var compactionDefaults = map[string]string{
	"min.compaction.lag.ms": "0",
	"max.compaction.lag.ms": "9223372036854775807",
}

// topicSettings holds the configs to request for a new topic.
type topicSettings struct {
	fixed    map[string]string // set by the user or the scenario
	rejected map[string]bool   // defaults that the cluster rejected
}

// defaults returns the default configs that are neither overridden nor rejected.
func (s *topicSettings) defaults() map[string]string {
	all := maps.Clone(topicDefaults)
	if strings.Contains(s.fixed["cleanup.policy"], "compact") {
		maps.Copy(all, compactionDefaults)
	}
	maps.DeleteFunc(all, func(name, _ string) bool {
		_, overridden := s.fixed[name]
		return overridden || s.rejected[name]
	})
	return all
}

// configs returns the configs for a CreateTopics request.
func (s *topicSettings) configs() (out []kmsg.CreateTopicsRequestTopicConfig) {
	values := s.defaults()
	maps.Copy(values, s.fixed)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		c := kmsg.NewCreateTopicsRequestTopicConfig()
		c.Name = name
		c.Value = kmsg.StringPtr(values[name])
		out = append(out, c)
	}
	return out
}

// dropDefaults drops the defaults named in a broker's error message, or all defaults if
// it names none. It returns the dropped names, or nil if no defaults were left.
func (s *topicSettings) dropDefaults(refusal string) (names []string) {
	all := slices.Sorted(maps.Keys(s.defaults()))
	for _, name := range all {
		if strings.Contains(refusal, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		names = all
	}
	for _, name := range names {
		s.rejected[name] = true
	}
	return names
}

// rejectedDefaults records the default configs that the cluster rejected during a
// run.
type rejectedDefaults struct {
	mu    sync.Mutex
	names map[string]bool
}

// snapshot returns a copy of the rejected names.
func (r *rejectedDefaults) snapshot() map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[string]bool{}
	maps.Copy(out, r.names)
	return out
}

// add records the defaults that had to be dropped to create a topic.
func (r *rejectedDefaults) add(names map[string]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.names == nil {
		r.names = map[string]bool{}
	}
	maps.Copy(r.names, names)
}

// BrokerConfig returns a numeric broker config. ok is false if the value is
// unavailable, and denied is true if the cause is a missing ACL.
func (t *T) BrokerConfig(broker int32, name string) (value int64, ok, denied bool) {
	if t.Features().MaxVersion(kmsg.DescribeConfigs, 4) < 0 {
		return 0, false, false
	}
	actual, e := t.describeConfig(broker, kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(broker)), name)
	if e.Err != nil {
		return 0, false, false
	}
	if actual == nil {
		return 0, false, slices.ContainsFunc(e.Response.(*kmsg.DescribeConfigsResponse).Resources, func(r kmsg.DescribeConfigsResponseResource) bool {
			return skipReasonOf(r.ErrorCode) == ReasonNotAuthorized
		})
	}
	value, err := strconv.ParseInt(*actual, 10, 64)
	return value, err == nil, false
}

// TopicConfig returns the effective value of a topic config. If the cluster does
// not report it, the scenario is skipped as if the config had been rejected.
func (t *T) TopicConfig(topic, name string) string {
	actual, e := t.describeConfig(wire.Bootstrap, kmsg.ConfigResourceTypeTopic, topic, name)
	t.requireDescribed(topic, e)
	if actual == nil {
		t.Notef("the cluster does not report %s for topics", name)
		t.Skip(ReasonRefused, "the cluster does not report "+name+" for topics")
	}
	return *actual
}

// requireDescribed stops or skips the scenario if a DescribeConfigs request has failed.
func (t *T) requireDescribed(resource string, e *wire.Exchange) {
	if e.Err != nil {
		t.StopRequestFailed("DescribeConfigs for "+resource, e)
	}
	for _, r := range e.Response.(*kmsg.DescribeConfigsResponse).Resources {
		if r.ErrorCode != 0 {
			t.skipIfDeclined("DescribeConfigs for "+resource, e.Request, r.ErrorCode)
		}
	}
}

// SkipConfigMismatch skips the scenario because a topic config differs from the
// requested value.
func (t *T) SkipConfigMismatch(name, actual, requested string) {
	what := fmt.Sprintf("%s of a new topic is %s instead of the requested %s", name, actual, requested)
	t.Notef("%s", what)
	t.Skip(ReasonRefused, what)
}

// describeConfig sends DescribeConfigs for one config. The value is nil if the broker
// does not report it.
func (t *T) describeConfig(broker int32, kind kmsg.ConfigResourceType, resourceName, name string) (value *string, e *wire.Exchange) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = t.APIVersion(kmsg.DescribeConfigs, 4)
	resource := kmsg.NewDescribeConfigsRequestResource()
	resource.ResourceType = kind
	resource.ResourceName = resourceName
	resource.ConfigNames = []string{name}
	req.Resources = append(req.Resources, resource)
	e = t.Do(broker, "admin", req)
	if e.Err != nil {
		return nil, e
	}
	for _, r := range e.Response.(*kmsg.DescribeConfigsResponse).Resources {
		for _, c := range r.Configs {
			if r.ErrorCode == 0 && c.Name == name {
				value = c.Value
			}
		}
	}
	return value, e
}
