package txn

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/escape"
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

Any other verdict is refused, because a marker would abort only one partition of
a running transaction. Use "rcc txn terminate" for those.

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

// lines is the text form of a report.
type lines []string

func (l *lines) add(line string) { *l = append(*l, escape.Printable(line)+"\n") }

func (l *lines) writeText(w io.Writer) error {
	_, err := io.WriteString(w, strings.Join(*l, ""))
	return err
}

type abortReport struct {
	Schema           string   `json:"schema"`
	DryRun           bool     `json:"dry_run"`
	Transaction      finding  `json:"transaction"`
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
	r.add(f.Summary())
	if !isHanging(f) {
		err = &cli.HintError{Err: fmt.Errorf("refusing to abort: the verdict is %s", f.Verdict), Hint: "next: " + r.Transaction.NextCommand}
		if f.Verdict == txns.Unknown {
			err = &cli.UndecidedError{Err: err}
		}
		return s.finish(r, err)
	}
	if !yes {
		r.add("dry run; to write the abort marker: " + f.NextCommand(append(s.nextFlags(f), "--yes")...))
		return s.print(r)
	}
	if err := s.inspector.Abort(ctx, f); err != nil {
		return s.finish(r, err)
	}
	return s.finish(r, s.verifyAbort(ctx, f, r))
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
	r.MarkerWritten, r.LastStableOffset = true, lso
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
		r.add(r.NextHolder.line)
	}
	return nil
}

func (s *session) terminateCommand() *cobra.Command {
	var t target
	var yes bool
	cmd := &cobra.Command{
		Use:     "terminate ID",
		Aliases: []string{"forceTerminateTransaction"},
		Short:   "abort a running transaction through its coordinator",
		Long: `Fence the producer with this transactional ID. Its coordinator then aborts the
transaction in all partitions. The producer's next request fails, which most
applications treat as fatal. An ID without an ongoing transaction is refused.`,
		Example: "  rcc txn terminate checkout-7 -b kafka-1:9092 --yes",
		RunE: func(cmd *cobra.Command, args []string) error {
			if args = t.appendTo(args); len(args) > 1 {
				return usage("want one transactional ID")
			}
			if err := validateIDs(args); err != nil {
				return err
			}
			return s.connected(cmd.Context(), func(ctx context.Context) error { return s.terminate(ctx, args[0], yes) })
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "fence the producer; the default is a dry run")
	t.registerID(cmd)
	return cmd
}

type terminateReport struct {
	Schema          string `json:"schema"`
	DryRun          bool   `json:"dry_run"`
	TransactionalID string `json:"transactional_id"`
	ProducerID      int64  `json:"producer_id"`
	ProducerEpoch   int16  `json:"producer_epoch"`
	State           string `json:"state"` // afterwards
	lines
}

func (s *session) terminate(ctx context.Context, id string, yes bool) error {
	t, err := s.inspector.Describe(ctx, id)
	if err != nil {
		return fmt.Errorf("transactional ID %q: %w", id, err)
	}
	if !t.Ongoing() {
		return fmt.Errorf("transactional ID %q has no ongoing transaction: its state is %s", id, t.State)
	}
	r := &terminateReport{
		Schema: schema("terminate"), DryRun: !yes, TransactionalID: id, ProducerID: t.ProducerID, ProducerEpoch: t.ProducerEpoch, State: t.State,
	}
	r.add(fmt.Sprintf("transactional ID %q: producer %d, epoch %d, ongoing in %s", id, t.ProducerID, t.ProducerEpoch,
		cli.Plural(int64(len(t.Partitions)), "partition")))
	if t.TwoPhase() {
		s.Warnf("warning: this is a two-phase commit, and its other participants may have committed")
	}
	if !yes {
		r.add("dry run; to abort it and fence the producer: " + txns.Command("terminate", id, append(s.ConnectionFlags(), "--yes")...))
		return s.print(r)
	}
	after, err := s.inspector.Terminate(ctx, t)
	switch r.State = after.State; {
	case err != nil:
	case after.State == "CompleteAbort":
		r.add("the transaction is aborted")
	default:
		r.add("the transaction has ended, but the producer may have committed it first; the state is now " + after.State)
	}
	return s.finish(r, err)
}
