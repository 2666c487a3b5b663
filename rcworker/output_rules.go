package rcworker

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer"
)

const (
	// maxTopicLength is Kafka's limit on a topic's name.
	maxTopicLength = 249
	// requestOverhead is no less than the bytes of a Produce request around its one batch.
	requestOverhead = 1024
)

// outputRules has the options by which kgo would fail a record without sending it.
type outputRules struct {
	defaultTopic   string
	overridesTopic bool
	maxBatchBytes  func(topic string) int32
	maxBytes       int64 // for any topic
}

func outputRulesOf(opts *rcconsumer.Options) outputRules {
	maxBuffered := cmp.Or(kgovalue.MaxBufferedBytes.Of(opts), math.MaxInt64)
	return outputRules{
		defaultTopic: kgovalue.DefaultProduceTopic.Of(opts), overridesTopic: kgovalue.DefaultProduceTopicAlways.Of(opts),
		maxBatchBytes: kgovalue.ProducerBatchMaxBytesFn.Of(opts), maxBytes: min(maxBuffered, int64(kgovalue.BrokerMaxWriteBytes.Of(opts))-requestOverhead),
	}
}

// topicOf returns the topic with which the produce hooks will get r.
func (rules *outputRules) topicOf(r *kgo.Record) string {
	if rules.overridesTopic || r.Topic == "" {
		return rules.defaultTopic
	}
	return r.Topic
}

func (rules *outputRules) checkTopic(r *kgo.Record) error {
	switch topic := rules.topicOf(r); {
	case topic == "":
		return errors.New("it has no Topic, and kgo.DefaultProduceTopic is not set")
	case len(topic) > maxTopicLength:
		return fmt.Errorf("its Topic has over %d bytes", maxTopicLength)
	default:
		return nil
	}
}

// mayRefuse reports whether kgo may fail r without sending it. Only kgo can tell for sure, because a hook may change r.
func (rules *outputRules) mayRefuse(r *kgo.Record) bool {
	return rules.checkTopic(r) != nil || encodedSize(r) > min(rules.maxBytes, int64(rules.maxBatchBytes(rules.topicOf(r))))
}
