package harness

import (
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// Apache Kafka's defaults copy segments every 30 seconds and delete the local
// ones every 5 minutes.
const (
	tieringTimeout = 7 * time.Minute
	tieringPoll    = 500 * time.Millisecond
)

// NewTieredPartition is like SmallSegments, for a topic that keeps only its active segment
// locally. It skips the scenario if the cluster has no tiered storage.
func (t *T) NewTieredPartition(configs ...string) (p model.Partition, size int) {
	end := t.Try(func() {
		p, size = t.SmallSegments(append(configs, "remote.storage.enable=true", "local.retention.bytes=1")...)
		if value := t.TopicConfig(p.Topic, "remote.storage.enable"); value != "true" {
			t.SkipConfigMismatch("remote.storage.enable", value, "true")
		}
		// Some brokers store unknown configs. They report no default for this one.
		t.TopicConfig(p.Topic, "local.retention.ms")
	})
	if end != nil {
		if end.Reason == ReasonRefused {
			end.Reason = ReasonNoTiering
		}
		end.Propagate()
	}
	return p, size
}

// WaitTiered waits until the leader has at most one segment of l locally, and returns its
// local log start offset.
func (t *T) WaitTiered(l *model.Log, segmentBytes int) int64 {
	seam := int64(0)
	for deadline := time.Now().Add(t.Scale(tieringTimeout)); BytesBetween(l, seam, l.End) > segmentBytes; {
		if t.Overdue(time.Now(), deadline) {
			t.InconclusiveCausef(CausePrecondition, "the local log of %s still starts at %d after %s", l.Partition, seam, t.Scale(tieringTimeout))
		}
		t.Sleep(tieringPoll, "the deletion of local segments")
		seam = t.ListOffset(l.Partition, model.ReadUncommitted, EarliestLocalTimestamp)
	}
	start := t.ListOffset(l.Partition, model.ReadUncommitted, EarliestTimestamp)
	t.Precondition(start == 0, "the log start offset of %s is %d", l.Partition, start)
	t.Notef("offsets below %d of %d are only in remote storage", seam, l.End)
	return seam
}
