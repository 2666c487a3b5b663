package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/stated"
)

// noEnd is the end offset of an unbounded range.
const noEnd = -1

// offsetRange is the range of offsets to read from one partition. The bounds are
// resolved once, so new records do not extend a bounded read. Only its timeBounds narrow it later.
type offsetRange struct {
	topic     string
	partition int32
	// logStart is inclusive; lastStable and highWatermark are exclusive.
	logStart, lastStable, highWatermark int64
	// from is inclusive; until is exclusive, or noEnd.
	from, until int64
	committed   int64 // the group's committed offset, if hasCommit
	hasCommit   bool
	late        bool   // it has no commit, and is younger than the group
	note        string // warning to print if the start offset was adjusted
	timeBounds

	// These are for --last:
	leader *leader.Partition
	// awaitsEnd is set until the log reaches until, or a record the time of --until. Meanwhile nothing is printed.
	awaitsEnd bool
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
	if rng.awaitsEnd {
		return fmt.Sprintf("%s once it reaches %s", rng.name(), rng.untilText())
	}
	text := fmt.Sprintf("%s from %d", rng.name(), rng.from)
	if rng.skipEnd > 0 {
		text += " or later"
	}
	if rng.until != noEnd {
		text += " until " + rng.untilText()
	}
	return text
}

func (rng offsetRange) untilText() string {
	if rng.seeksUntil {
		return fmt.Sprintf("the time or %d", rng.until)
	}
	return formatOffset(rng.until)
}

// readableEnd returns the LSO at read_committed and the high watermark at read_uncommitted, as of the range's resolution.
func (rng offsetRange) readableEnd(spec readSpec) int64 {
	if spec.uncommitted {
		return rng.highWatermark
	}
	return rng.lastStable
}

// readSpec holds the topics, partitions and bounds from the command line.
type readSpec struct {
	topics      []string
	partitions  map[string][]int32 // as in [cli.Selection]
	from, until cli.Bound          // a committed offset overrides from
	last        int64              // 0 without --last; from is then the end
	uncommitted bool
	markerMode  markerMode
	stated      []stated.Outcome
}

// markerMode says how long a transaction's records wait for its marker.
type markerMode uint8

const (
	limitedWait markerMode = iota
	requireMarkers
	trustAbortedList
)

func (spec readSpec) isolation() string {
	if spec.uncommitted {
		return "read_uncommitted"
	}
	return "read_committed"
}

func newLeaders(client *kgo.Client) *leader.Client {
	return &leader.Client{Kgo: client, RetryTimeout: cli.RequestTimeout}
}

// resolveRanges returns a range for each selected partition that does not fail, in the
// order of the topic arguments and then by partition. A topic or partition that does not
// exist is a mistake in the arguments, and fails the whole call.
func resolveRanges(ctx context.Context, leaders *leader.Client, spec readSpec, failed *failures) ([]offsetRange, error) {
	topics, err := describeTopics(ctx, leaders, spec.topics, failed)
	if err != nil {
		return nil, err
	}
	var chosen []offsetRange
	for _, name := range spec.topics {
		if topics[name].Err != nil {
			continue
		}
		for _, index := range spec.partitions[name] {
			chosen = append(chosen, offsetRange{topic: name, partition: index})
		}
		if len(spec.partitions[name]) == 0 {
			for _, p := range topics[name].Partitions {
				chosen = append(chosen, offsetRange{topic: name, partition: p.Index})
			}
		}
	}
	return resolveOffsets(ctx, leaders, topics, spec, chosen, failed)
}

// resolveOffsets returns the chosen ranges with their offsets, except those that fail.
func resolveOffsets(
	ctx context.Context, leaders *leader.Client, topics leader.Topics, spec readSpec, chosen []offsetRange, failed *failures,
) (resolved []offsetRange, err error) {
	partitions := make([]*leader.Partition, len(chosen))
	for i, rng := range chosen {
		topic := topics[rng.topic]
		partitions[i] = topic.Partition(rng.partition)
		if partitions[i] == nil {
			return nil, fmt.Errorf("partition %s does not exist: the topic has partitions 0 to %d", rng.name(), len(topic.Partitions)-1)
		}
	}
	leaders.LoadOffsets(ctx, partitions)
	fromTimes, untilTimes := leaders.OffsetsAt(ctx, partitions, spec.from), leaders.OffsetsAt(ctx, partitions, spec.until)
	for i, p := range partitions {
		if p.Err != nil {
			failed.Add(offsetsError(p))
			continue
		}
		rng := chosen[i]
		rng.leader = p
		rng.logStart = p.LogStart
		rng.lastStable = p.LSO
		rng.highWatermark = p.HW
		rng.resolve(spec, fromTimes[p], untilTimes[p])
		resolved = append(resolved, rng)
	}
	return resolved, ctx.Err()
}

func offsetsError(p *leader.Partition) error {
	if listing, ok := errors.AsType[*leader.OffsetError](p.Err); ok {
		return fmt.Errorf("%s of %s: %w", listing.Offset, p, listing.Err)
	}
	return fmt.Errorf("offsets of %s: %w", p, p.Err)
}

// resolve converts the bounds to offsets. A start outside the log is clamped,
// with a warning. The end may be past the log end, in which case the read waits.
func (rng *offsetRange) resolve(spec readSpec, fromTime, untilTime int64) {
	log := cli.LogOffsets{Start: rng.logStart, LSO: rng.lastStable, HW: rng.highWatermark, End: rng.readableEnd(spec)}
	rng.from = rng.startOffset(spec.from, log, fromTime)
	rng.clampStart()
	rng.until = noEnd
	if spec.until.Kind != cli.Never {
		rng.until = spec.until.Offset(log, untilTime)
	}
	rng.resolveTimes(spec, untilTime)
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

// startOffset returns the committed offset, or else the offset for --from. A
// committed offset past the high watermark is kept, because a new leader's high
// watermark may still be catching up.
func (rng *offsetRange) startOffset(from cli.Bound, log cli.LogOffsets, fromTime int64) int64 {
	switch {
	case rng.hasCommit:
		return rng.committed
	case rng.late:
		return log.Start
	default:
		return from.Offset(log, fromTime)
	}
}

// describeRanges formats the ranges on one line, or only their totals if there
// are many.
func describeRanges(ranges []offsetRange) string {
	const limit = 4
	if len(ranges) <= limit {
		parts := make([]string, len(ranges))
		for i, rng := range ranges {
			parts[i] = rng.String()
		}
		return strings.Join(parts, ", ")
	}
	var offsets int64
	qualifier := ""
	for _, rng := range ranges {
		if rng.until == noEnd {
			return fmt.Sprintf("%d partitions, no end", len(ranges))
		}
		if rng.awaitsEnd {
			return fmt.Sprintf("%d partitions, each once it reaches its end", len(ranges))
		}
		if rng.skipEnd > 0 || rng.seeksUntil {
			qualifier = "at most "
		}
		offsets += max(0, rng.until-rng.from)
	}
	return fmt.Sprintf("%d partitions, %s%d offsets", len(ranges), qualifier, offsets)
}

// describeTopics returns the topics' metadata, or an error if one does not exist.
func describeTopics(ctx context.Context, leaders *leader.Client, names []string, failed *failures) (leader.Topics, error) {
	topics := leaders.Describe(ctx, names...)
	for _, name := range names {
		switch err := topics[name].Err; {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			return nil, unknownTopic(ctx, leaders, name)
		case err != nil:
			failed.Add(fmt.Errorf("fetching metadata for topic %s: %w", name, errors.Unwrap(err))) // without the request's name
		}
	}
	return topics, nil
}

// describeEveryTopic is like describeTopics, but fails if any topic does.
func describeEveryTopic(ctx context.Context, leaders *leader.Client, names []string) (leader.Topics, error) {
	var failed failures
	topics, err := describeTopics(ctx, leaders, names, &failed)
	return topics, cmp.Or(err, failed.Err())
}

// unknownTopic returns the error for a missing topic and suggests a similar name.
func unknownTopic(ctx context.Context, leaders *leader.Client, topic string) error {
	err := &cli.HintError{Err: fmt.Errorf("topic %s does not exist, or the user lacks DESCRIBE on it", topic)}
	if all, listErr := leaders.ListTopics(ctx); listErr == nil {
		err.Hint = cli.DidYouMean(cli.Nearest(topic, all))
	}
	return err
}
