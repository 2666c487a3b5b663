package rckafkago

import (
	"sync/atomic"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// usage tells whether a program is one that never commits.
type usage struct {
	commits atomic.Bool // it has called ReadMessage or CommitMessages
	// reliesOnStart is set once it has got a message, or the consumer has sent a commit. An idle
	// member of a group with offsets does neither, and its program may well commit what it reads.
	reliesOnStart atomic.Bool
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (u *usage) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	if kmsg.Key(key) == kmsg.OffsetCommit && e.Err() == nil {
		u.reliesOnStart.Store(true)
	}
}

// warnOfCommittedStart is for a member that starts at LastOffset and never commits. With kafka-go,
// each of its runs starts at the end.
func (r *Reader) warnOfCommittedStart() {
	commitsStart, _ := r.consumer.OptValue(rcconsumer.CommitStartOffset).(bool)
	if !commitsStart || r.config.StartOffset != kafka.LastOffset || r.usage.commits.Load() || !r.usage.reliesOnStart.Load() {
		return
	}
	r.monitor.logger.Log(kgo.LogLevelWarn, "the program has committed no message, but the reader commits a start at LastOffset, so the next run "+
		"resumes at the group's offsets. To start at the end each time, pass rcconsumer.CommitStartOffset(false) to NewReaderWithOptions, "+
		"and delete those offsets", "group", r.config.GroupID)
}
