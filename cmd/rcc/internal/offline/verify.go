package offline

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/segment"
)

func (s *session) verifyCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "verify PATH...",
		Short: "check CRCs, offset order and the indexes",
		Long: `Check CRCs, offset order and the offset index, recompute the transaction index
from the log, and print each difference with its effect on consumers. Records
are not decompressed, and the time index is not checked. Adjacent bad entries of
a .txnindex are one problem; after 100 of those, one more counts the file's rest.

# Findings
A "wrong index" can be rebuilt from the log, but a "corrupt batch" cannot. The
text ends with the .index files to delete while the broker is stopped, so that it
rebuilds their segments' indexes. It lists none for a partition that has a
corrupt batch or was not verified whole, and says why.

Two faults of Apache Kafka are reported with their repair:
  - LSOs in a .txnindex that are too high. They are one problem per segment, and
    only a warning unless they hide an aborted transaction.
  - A missing marker, which the producer's later batches show by their epoch.

# JSON
With -J, a problem has these fields, among others:
  topic, partition  from the directory's name
  severity          warning, or corrupt, also for a wrong index
  kind              wrong_index, corrupt_batch, missing_segment or
                    missing_marker; other warnings have none
  delete_file       the .index to delete; problems can name the same one
  hidden            all ranges of aborted records that consumers may get, as
                    producer_id, first_offset and last_offset, both inclusive;
                    other producers' records can lie between them

# Damage that is not detected
This damage leaves the same files as a healthy partition.
The parent directory's checkpoint files make the first three cases less likely.
  - The active segment loses a tail above the checkpointed high watermark and
    the last snapshot.
  - leader-epoch-checkpoint is removed or names another offset, and no newer
    log-start-offset-checkpoint exists.
  - DeleteRecords stopped exactly at the start of a segment, the broker has
    stopped since, and the parent's checkpoint is absent or older. The deleted
    records reappear, with a warning.
  - In the compacted part, a segment is missing with all its files, or a corrupt
    base offset still falls in the gap between its neighbours.
  - The only snapshot is removed while a transaction whose data was deleted is
    open.
  - A marker is missing, and its producer has written nothing since, or has kept
    its epoch, as in transaction version 1. Use rcc check audit --replicas.`,
		Example: "  rcc segment verify /var/lib/kafka/data",
		RunE: func(cmd *cobra.Command, args []string) error {
			const harmless = segment.NotRead | segment.UnknownStart | segment.UnknownLSO // intact files can leave these
			ending := func() string { return s.plan.text(s.failed) }
			return s.eachLog(cmd.Context(), args, job{log: s.verify, ending: ending, harmless: harmless, allReplicas: true})
		},
	}
}

func (s *session) verify(ctx context.Context, l *segment.Log) (segment.Summary, error) {
	r := verifyLine{lineType: typed("summary"), partition: partitionOf(l)}
	r.Segments, r.Bytes = l.Size()
	bar := s.NewProgressBar(r.Bytes/1e6, "MB")
	scanned := int64(0)
	defer bar.Close()
	repair := &indexRepair{log: l}
	var held []problemLine // a later batch can be corrupt, so a line that may name a file waits for the end
	summary, err := l.Verify(ctx, segment.Visitor{
		Batch: func(b *segment.Batch, t *segment.Transaction) error {
			scanned += int64(len(b.Bytes()))
			if r.Batches%256 == 0 {
				bar.Set(scanned / 1e6)
			}
			r.Batches++
			if t != nil && t.Outcome == segment.Aborted {
				r.AbortMarkers++
			}
			return nil
		},
		Problem: func(p segment.Problem) {
			if p.Corrupt {
				r.Corrupt++
			} else {
				r.Warnings++
			}
			s.problems.Doubts |= p.Doubt
			s.plan.faults.add(p)
			repair.observe(p)
			if line := s.newProblemLine(l, p); repair.needed {
				held = append(held, line)
			} else {
				_ = s.print(line) // the next write repeats the error
			}
		},
	})
	repair.finished = err == nil
	s.plan.add(repair, held)
	for _, line := range held {
		_ = s.print(line) // the next write repeats the error
	}
	r.faults = repair.faults
	s.problems.Corrupt += r.Corrupt
	if err != nil {
		return summary, err
	}
	r.StartOffset = summary.StartOffset
	r.LastStableOffset = summary.LastStableOffset
	r.EndOffset = summary.EndOffset
	return segment.Summary{}, s.print(r) // it states no outcomes
}

type problemLine struct {
	lineType
	partition
	location
	Severity string              `json:"severity"`
	Kind     segment.ProblemKind `json:"kind,omitempty"`
	Reason   string              `json:"reason"`
	Effect   string              `json:"effect,omitempty"`
	Repair   string              `json:"repair,omitempty"`
	// Inconclusive means that a part of the log could not be verified.
	Inconclusive bool          `json:"inconclusive,omitempty"`
	DeleteFile   string        `json:"delete_file,omitempty"`
	Hidden       []hiddenRange `json:"hidden,omitempty"`

	problem segment.Problem
}

type hiddenRange struct {
	ProducerID  int64 `json:"producer_id"`
	FirstOffset int64 `json:"first_offset"`
	LastOffset  int64 `json:"last_offset"`
}

func (s *session) newProblemLine(log *segment.Log, p segment.Problem) problemLine {
	l := problemLine{
		lineType: typed("problem"), partition: partitionOf(log), location: location{p.File, p.Position}, Severity: "warning", Kind: p.Kind,
		Reason: p.Reason, Effect: p.Effect, Repair: p.Repair, Inconclusive: p.Doubt&^s.problems.Harmless != 0, problem: p,
	}
	if p.Corrupt {
		l.Severity = "corrupt"
	}
	if p.Index != nil {
		for _, hidden := range p.Index.Hidden {
			l.Hidden = append(l.Hidden, hiddenRange(hidden))
		}
	}
	return l
}

func (l problemLine) String() string {
	p := l.problem
	if p.Index != nil { // the end of the text has the repair
		p.Repair = ""
	}
	if p.Corrupt {
		return strings.ReplaceAll(string(p.Kind), "_", " ") + ": " + p.String()
	}
	return "warning: " + p.String()
}

type verifyLine struct {
	lineType
	partition
	Corrupt          int64 `json:"corrupt"`
	Warnings         int64 `json:"warnings"`
	Segments         int   `json:"segments"`
	Bytes            int64 `json:"bytes"`
	Batches          int64 `json:"batches"`
	AbortMarkers     int64 `json:"abort_markers"`
	StartOffset      int64 `json:"log_start_offset"`
	LastStableOffset int64 `json:"last_stable_offset"`
	EndOffset        int64 `json:"log_end_offset"`

	faults faultCounts
}

func (l verifyLine) String() string {
	return fmt.Sprintf("%s: %s, %s; %s, %s, %s; log start %d, LSO %d, log end %d", l.name(), &l.faults, cli.Plural(l.Warnings, "warning"),
		cli.Plural(int64(l.Segments), "segment"), cli.FormatBytes(l.Bytes), cli.Plural(l.AbortMarkers, "abort marker"), l.StartOffset, l.LastStableOffset, l.EndOffset)
}
