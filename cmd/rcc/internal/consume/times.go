package consume

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// This file turns the times of --from and --until into offsets, inside the read.
//
// A time means the first record that the read would print with that timestamp or a later one. ListOffsets gives only a lower
// bound of that, because it also finds aborted records, and markers, whose timestamps are the broker's clock. If a producer
// keeps the timestamps of its input, which are hours old, ListOffsets finds its first marker for each of those hours.

// timeBounds is the part of a range that its records decide. The zero value leaves the offsets as they are.
type timeBounds struct {
	fromMillis, untilMillis int64

	// skipEnd is the high watermark at startup until the first record to print is found, and otherwise 0. Later records
	// are never skipped, so a time that no record has reached starts at the end of the log.
	skipEnd int64
	skipped int64 // the offset after the last skipped record or marker
	// seeksUntil is set until a record reaches untilMillis. Meanwhile the range ends with the log.
	seeksUntil bool
}

// resolveTimes follows the offsets of the bounds. listedUntil is the result of ListOffsets for --until, or -1.
func (rng *offsetRange) resolveTimes(spec readSpec, listedUntil int64) {
	startsByTime := spec.from.Kind == cli.AtTime && !rng.hasCommit && !rng.late
	rng.fromMillis = spec.from.Millis()
	if startsByTime && rng.from < rng.highWatermark {
		rng.skipEnd = rng.highWatermark
	}
	if spec.until.Kind != cli.AtTime {
		return
	}
	if startsByTime && spec.until.When.Before(spec.from.When) { // reading would let a group commit this mistaken start
		rng.until = rng.from
		return
	}

	rng.untilMillis = spec.until.Millis()
	rng.seeksUntil = true
	rng.until = rng.highWatermark
	if end := rng.readableEnd(spec); listedUntil >= 0 && listedUntil <= end {
		// The log has reached the time before any open transaction began, so one that hangs must not block this read.
		// If only a marker has reached it, the read ends with a warning.
		rng.until = end
		if spec.last > 0 { // no earlier record can have reached the time
			rng.from = listedUntil
		}
	}
}

// seeksTime reports whether the read may have to pass many records that it does not print.
func (p *partitionState) seeksTime() bool {
	return p.active() && !p.unassigned && (p.skipEnd > 0 || p.seeksUntil && p.awaitsEnd)
}

// applyTimes narrows the ranges by the records of a poll. It precedes their printing.
func (r *reader) applyTimes(fetches kgo.Fetches) {
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		p := r.byName[f.Topic][f.Partition]
		if p == nil {
			return
		}
		if p.seeksUntil {
			p.findUntil(f.Records)
		}
		if p.skipEnd > 0 {
			p.skipEarly(f.Records)
			r.verdicts.skip(p.topic, p.partition, p.skipped)
		}
	})
}

func reaches(record *kgo.Record, millis int64) bool {
	return !record.Attrs.IsControl() && record.Timestamp.UnixMilli() >= millis
}

func (p *partitionState) findUntil(records []*kgo.Record) {
	i := slices.IndexFunc(records, func(record *kgo.Record) bool { return reaches(record, p.untilMillis) })
	if i >= 0 && records[i].Offset <= p.until {
		p.until = records[i].Offset
		p.seeksUntil = false
	}
}

func (p *partitionState) skipEarly(records []*kgo.Record) {
	for _, record := range records {
		if record.Offset >= p.skipEnd || reaches(record, p.fromMillis) {
			p.skipEnd = 0
			return
		}
		p.skipped = record.Offset + 1
		p.marked = false // the consumer extends no mark across a record that it has returned
	}
}

// warnIncomplete names the finished ranges that have ended with the log, and not at the time of --until.
func warnIncomplete(a *cli.App, finished []offsetRange) {
	const limit = 4
	var names []string
	for _, rng := range finished {
		if rng.seeksUntil {
			names = append(names, rng.name())
		}
	}
	if more := len(names) - limit; more > 0 {
		names = append(names[:limit], fmt.Sprintf("and %d more", more))
	}
	if len(names) > 0 {
		a.Warnf("warning: the period may be incomplete, because the read found no record at or after --until in %s", strings.Join(names, ", "))
	}
}
