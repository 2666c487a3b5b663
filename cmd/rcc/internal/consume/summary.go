package consume

import (
	"fmt"
	"strconv"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/rcconsumer"
)

// maxSummaryLines keeps the summary of a wide topic short.
const maxSummaryLines = 16

// printSummary tells what was read: a line per partition that gave anything, and
// the sum of all. Aborted records and markers are what was passed over. A read
// that ended in front of fetched data has scanned more than it printed: then
// the counts are given for what was fetched, and called so.
func printSummary(a *cli.App, r *reader) {
	if a.Quiet {
		return
	}
	stats := r.source.Stats()
	var sum partitionSummary
	var lines []string
	for _, p := range r.partitions {
		s := p.stats
		if !p.unassigned {
			s = sumStats(s, stats[p.topic][p.partition])
		}
		pos, ok := r.position(p)
		unprinted := s.DeliveredRecords > p.printed // the output was closed, or full
		summary := partitionSummary{printed: p.printed, overfetched: unprinted || r.fetchedPastEnd(p, pos), PartitionStats: s}
		sum.add(summary)
		seen := p.printed + p.markers
		if !summary.overfetched {
			seen += s.AbortedRecords + s.ControlBatches
		}
		if seen == 0 && len(r.partitions) > 1 {
			continue
		}
		line := p.name() + ": " + summary.String()
		if ok {
			line += "; " + r.formatPosition(p, pos)
		}
		lines = append(lines, line)
	}
	if len(lines) <= maxSummaryLines {
		for _, line := range lines {
			a.Infof("%s", line)
		}
	}
	if len(r.partitions) > 1 {
		a.Infof("%d partitions: %s", len(r.partitions), sum)
	}
	if r.member != nil {
		r.member.printSummary(r)
	}
}

// formatPosition tells where the read stands.
func (r *reader) formatPosition(p *partitionState, pos rcconsumer.Position) string {
	words := fmt.Sprintf("next %s, last stable offset %s, high watermark %s",
		formatOffset(p.next(pos)), formatOffset(pos.LastStableOffset), formatOffset(pos.HighWatermark))
	if r.member != nil {
		words += ", committed " + formatOffset(pos.Committed)
	}
	return words
}

// next is the offset at which another read would go on.
func (p *partitionState) next(pos rcconsumer.Position) int64 {
	if p.until == noEnd || pos.Next < p.until {
		return pos.Next
	}
	return p.until
}

// fetchedPastEnd reports whether more was scanned than the read covers.
func (r *reader) fetchedPastEnd(p *partitionState, pos rcconsumer.Position) bool {
	return r.remaining == 0 || p.until != noEnd && (pos.Next > p.until || p.until < r.endOffset(pos))
}

// formatOffset writes an offset, which is -1 as long as no broker has told it.
func formatOffset(offset int64) string {
	if offset < 0 {
		return "unknown"
	}
	return strconv.FormatInt(offset, 10)
}

type partitionSummary struct {
	printed     int64
	overfetched bool // the counts below hold more than was printed
	rcconsumer.PartitionStats
}

func (s *partitionSummary) add(o partitionSummary) {
	s.printed += o.printed
	s.overfetched = s.overfetched || o.overfetched
	s.FetchedBytes += o.FetchedBytes
	s.AbortedRecords += o.AbortedRecords
	s.ControlBatches += o.ControlBatches
	s.DeliveredBytes += o.DeliveredBytes
	s.AbortedBytes += o.AbortedBytes
	s.Anomalies += o.Anomalies
}

func (s partitionSummary) String() string {
	words := []string{cli.Plural(s.printed, "record") + " delivered"}
	if s.overfetched {
		words = append(words, fmt.Sprintf("out of %s fetched, with %s and %s",
			cli.FormatBytes(s.FetchedBytes), cli.Plural(s.AbortedRecords, "aborted record"), cli.Plural(s.ControlBatches, "marker")))
	} else {
		words = append(words, cli.Plural(s.AbortedRecords, "aborted record")+" dropped", cli.Plural(s.ControlBatches, "marker"),
			cli.FormatBytes(s.DeliveredBytes)+" delivered, "+cli.FormatBytes(s.AbortedBytes)+" dropped")
	}
	if s.Anomalies > 0 {
		words = append(words, fmt.Sprintf("%d ANOMALIES", s.Anomalies))
	}
	return strings.Join(words, ", ")
}
