package consume

import (
	"fmt"
	"strconv"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/rcconsumer"
)

// maxSummaryLines is the number of partition lines above which only the total is
// printed, unless the output failed and the offsets are needed to resume.
const maxSummaryLines = 16

// printSummary prints a line for each partition that had data, and a total. If
// the consumer fetched more than was printed, the numbers of aborted records and
// markers refer to all fetched data and are labeled accordingly.
func printSummary(a *cli.App, r *reader) {
	if a.Quiet {
		return
	}
	stats := r.source.Stats()
	var sum partitionSummary
	var lines []string
	foundNoRecord := false // in a partition that had markers or aborted records
	for _, p := range r.partitions {
		s := p.stats
		if !p.unassigned {
			s = sumStats(s, stats[p.topic][p.partition])
		}
		pos, ok := r.position(p)
		unprinted := s.DeliveredRecords > p.printed // a bound has left records out, or a write to stdout failed
		summary := partitionSummary{printed: p.printed, overfetched: unprinted || r.fetchedPastEnd(p, pos), PartitionStats: s}
		if p.hold != nil {
			summary.held = 1
		}
		sum.add(summary)
		foundNoRecord = foundNoRecord || p.printed == 0 && s.AbortedRecords+s.ControlBatches > 0
		seen := p.printed + p.markers
		if !summary.overfetched {
			seen += s.AbortedRecords + s.ControlBatches
		}
		if seen == 0 && p.hold == nil && !r.outputFailed && len(r.partitions) > 1 {
			continue
		}
		line := p.name() + ": " + summary.String()
		if ok {
			line += "; " + r.formatPosition(p, pos)
		}
		lines = append(lines, line)
	}
	if len(lines) <= maxSummaryLines || r.outputFailed {
		for _, line := range lines {
			a.Infof("%s", line)
		}
	}
	if len(r.partitions) > 1 {
		a.Infof("%d partitions: %s", len(r.partitions), sum)
	}
	if r.suggestsLast && foundNoRecord && r.remaining != 0 && !r.outputFailed {
		a.Infof("--from -N counts markers and aborted records too; for the last N records, use --last N")
	}
	if r.member != nil {
		r.member.printSummary(r)
	}
}

func (r *reader) formatPosition(p *partitionState, pos rcconsumer.Position) string {
	next := formatOffset(p.next(pos))
	if p.unwritten != nil {
		next = formatOffset(*p.unwritten) + " (the first offset not written)"
	}
	text := fmt.Sprintf("next %s, last stable offset %s, high watermark %s",
		next, formatOffset(pos.LastStableOffset), formatOffset(pos.HighWatermark))
	if r.member != nil {
		text += ", committed " + formatOffset(max(pos.Committed, p.committed))
	}
	return text
}

// next returns the offset at which a later read should resume.
func (p *partitionState) next(pos rcconsumer.Position) int64 {
	if p.until == noEnd || pos.Next < p.until {
		return pos.Next
	}
	return p.until
}

// fetchedPastEnd reports whether the statistics may include data past the end of
// the read.
func (r *reader) fetchedPastEnd(p *partitionState, pos rcconsumer.Position) bool {
	if r.remaining == 0 {
		return true
	}
	return p.until != noEnd && (pos.Next > p.until || p.until < r.endOffset(pos))
}

// formatOffset formats an offset, which is -1 until a broker has reported it.
func formatOffset(offset int64) string {
	if offset < 0 {
		return "unknown"
	}
	return strconv.FormatInt(offset, 10)
}

type partitionSummary struct {
	printed     int64
	held        int64 // partitions
	overfetched bool  // the statistics include data that was not printed
	rcconsumer.PartitionStats
}

func (s *partitionSummary) add(o partitionSummary) {
	s.printed += o.printed
	s.held += o.held
	s.overfetched = s.overfetched || o.overfetched
	s.FetchedBytes += o.FetchedBytes
	s.AbortedRecords += o.AbortedRecords
	s.ControlBatches += o.ControlBatches
	s.DeliveredBytes += o.DeliveredBytes
	s.AbortedBytes += o.AbortedBytes
	s.Anomalies += o.Anomalies
}

func (s partitionSummary) String() string {
	parts := []string{cli.Plural(s.printed, "record") + " delivered"}
	if s.overfetched {
		parts = append(parts, fmt.Sprintf("out of %s fetched, with %s and %s",
			cli.FormatBytes(s.FetchedBytes), cli.Plural(s.AbortedRecords, "aborted record"), cli.Plural(s.ControlBatches, "marker")))
	} else {
		parts = append(parts, cli.Plural(s.AbortedRecords, "aborted record")+" dropped", cli.Plural(s.ControlBatches, "marker"),
			cli.FormatBytes(s.DeliveredBytes)+" delivered, "+cli.FormatBytes(s.AbortedBytes)+" dropped")
	}
	if s.Anomalies > 0 {
		parts = append(parts, fmt.Sprintf("%d ANOMALIES", s.Anomalies))
	}
	if s.held > 0 {
		parts = append(parts, cli.Plural(s.held, "partition")+" HELD at a missing marker")
	}
	return strings.Join(parts, ", ")
}
