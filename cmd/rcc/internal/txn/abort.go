package txn

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/txns"
)

func (s *session) abortCommand() *cobra.Command {
	var t target
	var yes bool
	cmd := &cobra.Command{
		Use:   "abort TOPIC/PARTITION@START",
		Short: "abort a hanging transaction",
		Long: `Write an abort marker for the hanging transaction whose first offset is START.
read_committed consumers then skip its records. This cannot be undone.

A transaction whose verdict is not "hanging" is refused, because a marker would abort only one partition of
a running transaction. Use "rcc txn terminate" for a running transaction.

If the producer could still commit these records, it is fenced first, which
needs WRITE on its transactional ID. If it is running other transactions, the
abort is refused until you stop or restart it.

A refusal exits with 1, or with 4 if the verdict is unknown.`,
		Example: "  rcc txn abort orders/0@1042 -b kafka-1:9092 --yes",
		RunE: func(cmd *cobra.Command, args []string) error {
			tp, start, err := parseStart(t.appendTo(args))
			if err != nil {
				return err
			}
			return s.connected(cmd.Context(), func(ctx context.Context) error { return s.abort(ctx, tp, start, yes) })
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "write the marker; the default is a dry run")
	cmd.Flags().StringVar(&t.startOffset, "start-offset", "", "`START` offset, with --topic and --partition")
	t.registerPartition(cmd)
	s.registerAssume(cmd)
	return cmd
}

type abortReport struct {
	Schema           string   `json:"schema"`
	DryRun           bool     `json:"dry_run"`
	Transaction      finding  `json:"transaction"`
	ProducerFenced   bool     `json:"producer_fenced"`
	MarkerWritten    bool     `json:"marker_written"`
	LastStableOffset int64    `json:"last_stable_offset"`
	NextHolder       *finding `json:"next_holder"`
	lines
}

func (s *session) abort(ctx context.Context, tp txns.TopicPartition, start int64, yes bool) error {
	f, err := s.findOpen(ctx, tp, start)
	if err != nil {
		return err
	}
	r := &abortReport{Schema: schema("abort"), DryRun: !yes, Transaction: s.newFinding(f), LastStableOffset: f.LastStableOffset}
	r.addBlocks(r.Transaction.withoutNext())
	if err := refusal(f, r.Transaction); err != nil {
		return s.finish(r, err)
	}
	if !yes {
		r.addText("", "dry run: an abort discards these records for every read_committed consumer")
		if f.Unfenced() {
			r.addText("", "it first fences the producer, whose next request then fails")
		}
		if len(f.EndedOn()) > 0 {
			r.addText("", "it does not repair this replica; see docs/kafka-faults.md#a-lost-marker")
		}
		r.addStep("", "to write the abort marker", f.Next(append(s.nextFlags(f), "--yes")...).Command)
		return s.print(r)
	}
	s.inspector.OnFence = func(denied error) {
		r.ProducerFenced = denied == nil
		if r.ProducerFenced {
			r.add("producer fenced")
		} else {
			s.Warnf("warning: the producer is not fenced, so it could yet commit a transaction without these records: %v", denied)
		}
	}
	if err := s.inspector.Abort(ctx, f); err != nil {
		return s.finish(r, err)
	}
	return s.finish(r, s.verifyAbort(ctx, f, r))
}

// refusal returns the reason why f must not be aborted, if any.
func refusal(f txns.Finding, shown finding) error {
	reason := fmt.Errorf("the verdict is %s", f.Verdict)
	if isHanging(f) {
		if !f.ProducerActive() {
			return nil
		}
		reason = txns.ErrProducerActive
	}
	err := &cli.HintError{Err: fmt.Errorf("refusing to abort: %w", reason)}
	if next := (txns.Step{Advice: shown.NextAdvice, Command: shown.NextCommand}).String(); next != "" {
		err.Hint = "next: " + next
	}
	if f.Verdict == txns.Unknown {
		return &cli.UndecidedError{Err: err}
	}
	return err
}

// findOpen returns the transaction that begins at start, or the reason why the
// partition could not be inspected.
func (s *session) findOpen(ctx context.Context, tp txns.TopicPartition, start int64) (txns.Finding, error) {
	open, err := s.inspector.Open(ctx, []txns.TopicPartition{tp})
	if err != nil {
		return txns.Finding{}, err
	}
	for _, want := range []int64{start, -1} {
		if i := slices.IndexFunc(open, func(f txns.Finding) bool { return f.StartOffset == want }); i >= 0 {
			return open[i], nil
		}
	}
	hint := "the partition has no open transaction"
	if len(open) > 0 {
		hint = open[0].Line(s.nextFlags(open[0])...)
	}
	return txns.Finding{}, &cli.HintError{Err: fmt.Errorf("no open transaction starts at %s@%d", tp.Name(), start), Hint: hint}
}

// verifyAbort adds the effect of a written marker to r.
func (s *session) verifyAbort(ctx context.Context, f txns.Finding, r *abortReport) error {
	lso, next, err := s.inspector.AfterAbort(ctx, f)
	r.MarkerWritten = true
	r.LastStableOffset = lso
	switch {
	case err != nil:
		r.add("abort marker written")
		return fmt.Errorf("after writing the marker: %w", err)
	case lso > f.LastStableOffset:
		r.add(fmt.Sprintf("abort marker written; the LSO moved from %d to %d", f.LastStableOffset, lso))
	default:
		r.add(fmt.Sprintf("abort marker written; the LSO is still %d", lso))
	}
	if len(next) > 0 {
		r.NextHolder = new(s.newFinding(next[0]))
		r.add("")
		r.addBlocks(*r.NextHolder)
	}
	return nil
}
