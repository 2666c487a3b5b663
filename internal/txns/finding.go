package txns

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"example.com/readcommitted/internal/escape"
)

// TopicPartition identifies a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// AllPartitions as a partition number stands for a whole topic.
const AllPartitions = -1

// Name returns TOPIC/PARTITION, or only the topic for [AllPartitions].
func (tp TopicPartition) Name() string {
	if tp.Partition == AllPartitions {
		return tp.Topic
	}
	return fmt.Sprintf("%s/%d", tp.Topic, tp.Partition)
}

// Compare orders by topic, then by partition.
func (tp TopicPartition) Compare(other TopicPartition) int {
	return cmp.Or(cmp.Compare(tp.Topic, other.Topic), cmp.Compare(tp.Partition, other.Partition))
}

// Finding is an open transaction in one partition, or a partition that could not
// be inspected. Unknown numbers and durations are -1.
type Finding struct {
	TopicPartition
	Leader                          int32
	LastStableOffset, HighWatermark int64

	// From the leader.
	ProducerID       int64
	ProducerEpoch    int16
	StartOffset      int64
	LastTimestamp    int64 // of the producer's last record, in Unix milliseconds
	CoordinatorEpoch int32 // of the producer's last marker
	lastSequence     int32

	// From the coordinator.
	TransactionalID string
	Coordinator     int32
	Timeout         time.Duration

	// Age is the time since the transaction started or, if no coordinator tracks
	// it, since LastTimestamp.
	Age     time.Duration
	Verdict Verdict
	Reason  string
	Proof   Proof // only of a hanging transaction, and only after [Inspector.Prove]

	err       error // from the leader
	followers followers
	watch
}

func newFinding(tp TopicPartition, leader int32) Finding {
	return Finding{
		TopicPartition: tp, Leader: leader, LastStableOffset: -1, HighWatermark: -1,
		ProducerID: -1, ProducerEpoch: -1, StartOffset: -1, LastTimestamp: -1, CoordinatorEpoch: -1,
		Coordinator: -1, Timeout: -1, Age: -1, Verdict: Unknown, Reason: "not examined",
	}
}

func (f Finding) failed(err error) Finding {
	f.Verdict = Unknown
	f.Reason = err.Error()
	f.err = err
	f.untracked = 0
	return f
}

func compareFindings(a, b Finding) int {
	return cmp.Or(a.Compare(b.TopicPartition), cmp.Compare(a.StartOffset, b.StartOffset))
}

// HeldBack returns the number of offsets from the LSO to the high watermark.
func (f Finding) HeldBack() int64 { return max(0, f.HighWatermark-f.LastStableOffset) }

// holdsLSO reports whether this is the partition's oldest transaction. Retention
// can advance the LSO beyond its first offset.
func (f Finding) holdsLSO() bool { return f.StartOffset <= f.LastStableOffset }

// Summary describes the finding on one printable line.
func (f Finding) Summary() string {
	parts := []string{fmt.Sprintf("%s: %s (%s)", f.Name(), f.Verdict, f.Reason)}
	if f.LastStableOffset >= 0 {
		parts = append(parts, fmt.Sprintf("LSO %d, %d held back", f.LastStableOffset, f.HeldBack()))
	}
	if f.ProducerID >= 0 {
		parts = append(parts, f.describeProducer())
	}
	return escape.Printable(strings.Join(parts, "; "))
}

func (f Finding) describeProducer() string {
	text := fmt.Sprintf("producer %d, epoch %d, first offset %d", f.ProducerID, f.ProducerEpoch, f.StartOffset)
	if f.Age >= 0 {
		text += fmt.Sprintf(", age %s", f.Age.Round(time.Second))
	}
	if f.Timeout >= 0 {
		text += fmt.Sprintf(", timeout %s", f.Timeout)
	}
	if f.TransactionalID != "" {
		text = fmt.Sprintf("transactional ID %q, %s, coordinator %d", f.TransactionalID, text, f.Coordinator)
	}
	return text
}

// Line returns the summary and the next step.
func (f Finding) Line(flags ...string) string {
	if next := f.Next(flags...).String(); next != "" {
		return f.Summary() + "; next: " + next
	}
	return f.Summary()
}
