package consume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// noEnd is the until of a window that is read for as long as records come.
const noEnd = -1

// offsetRange is what one partition is read for: the offsets that the bounds of
// the command line meant at the start of the run. They are sampled once, so a
// busy topic does not move the end of a bounded read.
type offsetRange struct {
	topic     string
	partition int32
	// logStart is inclusive; stable and high are exclusive.
	logStart, lastStable, highWatermark int64
	// from is inclusive, until exclusive or noEnd.
	from, until int64
	committed   int64 // of the group, if hasCommit
	hasCommit   bool
	note        string // why from is not what was asked for
}

func (rng offsetRange) name() string { return fmt.Sprintf("%s/%d", rng.topic, rng.partition) }

// empty reports whether there is nothing to read, now or later.
func (rng offsetRange) empty() bool {
	return rng.until != noEnd && rng.from >= rng.until && !rng.commitBeyond(rng.highWatermark)
}

// commitBeyond reports whether the group's commit is above a high watermark. Such
// a commit may come from another log and does not prove that this one was read.
// The consumer either sees the log reach it or reports it as out of range.
func (rng offsetRange) commitBeyond(high int64) bool { return rng.hasCommit && rng.committed > high }

func (rng offsetRange) String() string {
	if rng.until == noEnd {
		return fmt.Sprintf("%s from %d", rng.name(), rng.from)
	}
	return fmt.Sprintf("%s from %d until %d", rng.name(), rng.from, rng.until)
}

// readSpec is what the user asked to read.
type readSpec struct {
	topics      []string
	partitions  []int32 // of every topic; empty means all
	from, until bound   // from counts where there is no commit
	uncommitted bool
}

// resolveRanges asks the brokers for the offsets that bounds are measured from and
// returns one window per partition, by topic in the order given, then by
// number.
func resolveRanges(ctx context.Context, admin *kadm.Client, spec readSpec) ([]offsetRange, error) {
	topics, err := describeTopics(ctx, admin, spec.topics)
	if err != nil {
		return nil, err
	}
	chosen, err := choosePartitions(topics, spec)
	if err != nil {
		return nil, err
	}
	return resolveOffsets(ctx, admin, spec, chosen)
}

// resolveOffsets turns the bounds into offsets of the chosen partitions.
func resolveOffsets(ctx context.Context, admin *kadm.Client, spec readSpec, chosen []offsetRange) ([]offsetRange, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	var topics []string
	for _, rng := range chosen {
		topics = append(topics, rng.topic)
	}
	lister := offsetLister{ctx: ctx, admin: admin, topics: cli.Unique(topics), chosen: chosen}
	starts := lister.list("log start offset", admin.ListStartOffsets)
	stables := lister.list("last stable offset", admin.ListCommittedOffsets)
	highs := lister.list("high watermark", admin.ListEndOffsets)
	fromTimes, untilTimes := lister.listTime(spec.from), lister.listTime(spec.until)
	if lister.err != nil {
		return nil, lister.err
	}
	for i := range chosen {
		rng := &chosen[i]
		rng.logStart, rng.lastStable, rng.highWatermark = offsetOf(starts, rng), offsetOf(stables, rng), offsetOf(highs, rng)
		rng.resolve(spec, offsetOf(fromTimes, rng), offsetOf(untilTimes, rng))
	}
	return chosen, nil
}

// choosePartitions makes a bare window for each partition to read.
func choosePartitions(topics kadm.TopicDetails, spec readSpec) ([]offsetRange, error) {
	var chosen []offsetRange
	for _, topic := range spec.topics {
		known := topics[topic].Partitions
		for _, p := range spec.partitions {
			if _, ok := known[p]; !ok {
				return nil, fmt.Errorf("partition %s/%d does not exist: the topic has partitions 0 to %d", topic, p, len(known)-1)
			}
		}
		for _, p := range known.Numbers() {
			if len(spec.partitions) == 0 || slices.Contains(spec.partitions, p) {
				chosen = append(chosen, offsetRange{topic: topic, partition: p})
			}
		}
	}
	return chosen, nil
}

// retryBackoff is the pause before a question is asked again.
const retryBackoff = 200 * time.Millisecond

// offsetLister lists offsets and keeps the first error. While a leader is being
// elected no broker can answer: such a question is asked again for as long as
// the context allows.
type offsetLister struct {
	ctx    context.Context
	admin  *kadm.Client
	topics []string
	chosen []offsetRange
	err    error
}

func (l *offsetLister) list(label string, list func(context.Context, ...string) (kadm.ListedOffsets, error)) kadm.ListedOffsets {
	for l.err == nil {
		listed, err := list(l.ctx, l.topics...)
		if err = l.firstError(label, listed, err); err == nil {
			return listed
		}
		if !kerr.IsRetriable(err) || !sleep(l.ctx, retryBackoff) {
			l.err = err
		}
	}
	return nil
}

// firstError is the error of the first chosen partition without an offset.
func (l *offsetLister) firstError(label string, listed kadm.ListedOffsets, err error) error {
	for _, rng := range l.chosen {
		o, ok := listed.Lookup(rng.topic, rng.partition)
		switch {
		case ok && o.Err == nil:
			continue
		case ok:
			err = o.Err
		case err == nil:
			if err = listed[rng.topic][-1].Err; err == nil { // -1 stands for the whole topic
				err = fmt.Errorf("no answer")
			}
		}
		return fmt.Errorf("%s of %s: %w", label, rng.name(), cli.UnwrapAuthError(err))
	}
	return nil
}

// sleep reports whether the time passed before the context ended.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func (l *offsetLister) listTime(b bound) kadm.ListedOffsets {
	if b.kind != atTime {
		return nil
	}
	ms := max(0, b.when.UnixMilli()) // below zero the protocol has other meanings
	return l.list("offset at "+b.text, func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
		return l.admin.ListOffsetsAfterMilli(ctx, ms, topics...)
	})
}

func offsetOf(listed kadm.ListedOffsets, rng *offsetRange) int64 {
	o, _ := listed.Lookup(rng.topic, rng.partition)
	return o.Offset
}

// resolve turns the bounds into offsets of this partition. A start outside
// the log moves to the nearest offset that exists, with a note; an end may
// lie beyond the log, the read then waits for it.
func (rng *offsetRange) resolve(spec readSpec, fromTime, untilTime int64) {
	end := rng.lastStable
	if spec.uncommitted {
		end = rng.highWatermark
	}
	rng.from = rng.startOffset(spec.from, end, fromTime)
	rng.clampStart()
	switch spec.until.kind {
	case atStable:
		rng.until = rng.lastStable
	case atHigh:
		rng.until = rng.highWatermark
	case atOffset:
		rng.until = spec.until.n
	case atTime:
		rng.until = untilTime
	case never, fromStart, fromEnd, beforeEnd:
		rng.until = noEnd
	}
}

// clampStart moves a start outside the log to the nearest offset in it.
func (rng *offsetRange) clampStart() {
	if rng.from < rng.logStart {
		rng.note = fmt.Sprintf("%s: offset %d is below the log start, reading from %d", rng.name(), rng.from, rng.logStart)
		rng.from = rng.logStart
	} else if rng.from > rng.highWatermark && !rng.hasCommit {
		rng.note = fmt.Sprintf("%s: offset %d is beyond the end, reading from %d", rng.name(), rng.from, rng.highWatermark)
		rng.from = rng.highWatermark
	}
}

// startOffset is where the window begins, as it was asked for. A commit beyond the end
// stays as it is: a new leader may be about to learn how far its log reaches.
func (rng *offsetRange) startOffset(from bound, end, fromTime int64) int64 {
	if rng.hasCommit {
		return rng.committed
	}
	switch from.kind {
	case fromEnd:
		return end
	case beforeEnd:
		return max(rng.logStart, end-from.n)
	case atTime:
		return fromTime
	case atOffset:
		return from.n
	default:
		return rng.logStart
	}
}

// describeRanges tells what a read covers, in one line however many partitions
// there are.
func describeRanges(ranges []offsetRange) string {
	const limit = 4
	if len(ranges) <= limit {
		words := make([]string, len(ranges))
		for i, rng := range ranges {
			words[i] = rng.String()
		}
		return strings.Join(words, ", ")
	}
	var offsets int64
	for _, rng := range ranges {
		if rng.until == noEnd {
			return fmt.Sprintf("%d partitions, no end", len(ranges))
		}
		offsets += max(0, rng.until-rng.from)
	}
	return fmt.Sprintf("%d partitions, %d offsets", len(ranges), offsets)
}

// describeTopics returns what the cluster knows of the topics, or an error
// that names the first one that cannot be read.
func describeTopics(ctx context.Context, admin *kadm.Client, topics []string) (kadm.TopicDetails, error) {
	requestCtx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	metadata, err := admin.Metadata(requestCtx, topics...)
	if err != nil {
		return nil, fmt.Errorf("metadata of topic %s: %w", strings.Join(topics, ", "), cli.UnwrapAuthError(err))
	}
	for _, topic := range topics {
		detail, ok := metadata.Topics[topic]
		switch {
		case !ok || errors.Is(detail.Err, kerr.UnknownTopicOrPartition):
			return nil, unknownTopic(requestCtx, admin, topic)
		case detail.Err != nil:
			return nil, fmt.Errorf("topic %s: %w", topic, cli.UnwrapAuthError(detail.Err))
		}
	}
	return metadata.Topics, nil
}

// unknownTopic names a topic that resembles the one that is missing.
func unknownTopic(ctx context.Context, admin *kadm.Client, topic string) error {
	err := &cli.HintError{Err: fmt.Errorf("topic %s does not exist, or describing it is not allowed", topic)}
	if all, listErr := admin.ListTopics(ctx); listErr == nil {
		err.Hint = cli.DidYouMean(cli.Nearest(topic, all.Names()))
	}
	return err
}
