package harness

import (
	"strconv"
	"strings"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// smallSegment is the smallest segment.bytes that every version of Apache Kafka
// accepts.
const smallSegment = 1 << 20

// largestSegment is the largest usable segment.bytes if a cluster enforces a
// higher minimum. It is limited because a scenario writes three segments.
const largestSegment = 4 * smallSegment

// SmallSegments creates a partition with small segments and returns it with the
// segment size. It skips the scenario if the cluster does not allow small
// segments.
func (t *T) SmallSegments(configs ...string) (p model.Partition, size int) {
	p = t.NewPartition(append(configs, "segment.bytes="+strconv.Itoa(smallSegment))...)
	value := t.TopicConfig(p.Topic, "segment.bytes")
	size, err := strconv.Atoi(value)
	if err != nil || size <= 0 || size > largestSegment {
		t.SkipConfigMismatch("segment.bytes", value, strconv.Itoa(smallSegment))
	}
	return p, size
}

// Fill writes more than size bytes, running the callback after each batch.
func (p *RecordingProducer) Fill(size int, afterBatch func()) {
	p.Padding = LargeRecordPadding
	for range size/(LargeBatchRecords*LargeRecordPadding) + 2 {
		p.Write(LargeBatchRecords)
		afterBatch()
	}
	p.Padding = 0
}

// CleanerTimeout limits the wait for the log cleaner, which sleeps 15 s between
// rounds in Apache Kafka.
const CleanerTimeout = 2 * time.Minute

// NewCompactedPartition is like SmallSegments, with prompt compaction. It skips
// the scenario if the cluster does not support compaction.
func (t *T) NewCompactedPartition(configs ...string) (model.Partition, int) {
	p, size := t.SmallSegments(append(configs, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")...)
	if policy := t.TopicConfig(p.Topic, "cleanup.policy"); !strings.Contains(policy, "compact") {
		t.SkipConfigMismatch("cleanup.policy", policy, "compact")
	}
	t.MarkCompacted()
	return p, size
}
