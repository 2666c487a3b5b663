package rcconsumer

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/txns"
)

// Verdict classifies the transaction that blocks a partition.
type Verdict string

// The verdicts.
const (
	VerdictRunning  Verdict = "running"  // open and within its timeout
	VerdictLate     Verdict = "late"     // past its timeout; the coordinator should abort it soon
	VerdictEnding   Verdict = "ending"   // committed or aborted, but the marker is not yet written
	VerdictPrepared Verdict = "prepared" // part of a two-phase commit (KIP-939), which has no timeout
	VerdictHanging  Verdict = "hanging"  // no coordinator tracks it, so it stays open until an operator ends it
	VerdictUnknown  Verdict = "unknown"  // the evidence is incomplete
)

func (v Verdict) String() string { return string(v) }

// BlockedPartition describes the oldest open transaction of a partition. Unknown
// numbers and durations are -1.
type BlockedPartition struct {
	Topic     string
	Partition int32
	Position  Position

	TransactionalID string // empty if no coordinator lists the producer
	ProducerID      int64
	ProducerEpoch   int16
	StartOffset     int64 // the transaction's first offset in this partition
	Coordinator     int32 // broker ID
	// OpenFor is the time since the transaction started, by the local clock. If no
	// coordinator tracks the transaction, it is the age of its last record.
	OpenFor time.Duration
	Timeout time.Duration

	Verdict     Verdict
	Reason      string // explains the verdict; for VerdictUnknown, the failed request or missing ACL
	NextCommand string // a shell-quoted rcc command that changes nothing

	line string
}

// String describes the transaction and the next step on one line.
func (b BlockedPartition) String() string { return b.line }

// Blocked identifies the transactions that have held the last stable offset of a
// consumed partition for at least a second, sorted by topic and partition. It
// queries the leaders and, if a partition is held back, every broker. Confirming a
// hanging transaction takes 5 s. For frequent checks use [Consumer.Health].
//
// A missing ACL, an unsupported API or a failed broker results in [VerdictUnknown]
// for the affected partitions. Blocked returns an error only if it gets no
// metadata, the consumer is closed, or ctx ends. In the last case it also returns
// the results so far.
func (c *Consumer) Blocked(ctx context.Context) ([]BlockedPartition, error) {
	if c.ctx.Err() != nil {
		return nil, kgo.ErrClientClosed
	}
	var scope []txns.TopicPartition
	for _, p := range c.allPartitions() {
		scope = append(scope, txns.TopicPartition(p.Key()))
	}
	if len(scope) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	inspector := txns.Inspector{Client: c.cl}
	found, err := inspector.Blocked(ctx, scope)
	if c.ctx.Err() != nil {
		return nil, kgo.ErrClientClosed
	}
	var blocked []BlockedPartition
	for _, f := range found {
		if pos, assigned := c.Position(f.Topic, f.Partition); assigned {
			blocked = append(blocked, BlockedPartition{
				Topic: f.Topic, Partition: f.Partition, Position: pos,
				TransactionalID: f.TransactionalID, ProducerID: f.ProducerID, ProducerEpoch: f.ProducerEpoch,
				StartOffset: f.StartOffset, Coordinator: f.Coordinator, OpenFor: f.Age, Timeout: f.Timeout,
				Verdict: Verdict(f.Verdict), Reason: f.Reason, NextCommand: f.Next().Command, line: f.Line(),
			})
		}
	}
	return blocked, err
}
