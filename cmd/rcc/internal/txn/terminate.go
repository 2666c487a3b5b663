package txn

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/txns"
)

func (s *session) terminateCommand() *cobra.Command {
	var t target
	var yes bool
	cmd := &cobra.Command{
		Use:     "terminate ID",
		Aliases: []string{"forceTerminateTransaction"},
		Short:   "abort a running transaction through its coordinator",
		Long: `Fence the producer with this transactional ID. Its coordinator then aborts the
transaction in all partitions, and its records are lost. The producer's next
request fails, which most applications treat as fatal. An ID without an ongoing
transaction is refused.`,
		Example: "  rcc txn terminate checkout-7 -b kafka-1:9092 --yes",
		RunE: func(cmd *cobra.Command, args []string) error {
			args = t.appendTo(args)
			if len(args) > 1 {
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
	Schema          string      `json:"schema"`
	DryRun          bool        `json:"dry_run"`
	TransactionalID string      `json:"transactional_id"`
	ProducerID      int64       `json:"producer_id"`
	ProducerEpoch   int16       `json:"producer_epoch"`
	State           string      `json:"state"` // afterwards
	AgeMillis       int64       `json:"age_ms"`
	TimeoutMillis   int64       `json:"timeout_ms"`
	Partitions      []partition `json:"partitions"`
	lines
}

func newTerminateReport(t txns.Transaction, dryRun bool) *terminateReport {
	age, timeout := time.Duration(-1), time.Duration(-1)
	if !t.Started.IsZero() {
		age = max(0, time.Since(t.Started))
	}
	if !t.TwoPhase() {
		timeout = t.Timeout
	}
	r := &terminateReport{
		Schema: schema("terminate"), DryRun: dryRun, TransactionalID: t.ID, ProducerID: t.ProducerID, ProducerEpoch: t.ProducerEpoch,
		State: t.State, AgeMillis: millis(age), TimeoutMillis: millis(timeout), Partitions: []partition{},
	}
	var names []string
	for _, tp := range slices.SortedFunc(maps.Keys(t.Partitions), txns.TopicPartition.Compare) {
		r.Partitions = append(r.Partitions, partition(tp))
		names = append(names, tp.Name())
	}
	if more := len(names) - maxRows; more > 0 {
		names = append(names[:maxRows], fmt.Sprintf("and %d more", more))
	}
	r.add(fmt.Sprintf("transactional ID %q", t.ID))
	r.addText(indent, producerFacts(t.ProducerID, t.ProducerEpoch, age, timeout))
	r.addText(indent, fmt.Sprintf("ongoing in %s: %s", cli.Plural(int64(len(t.Partitions)), "partition"), strings.Join(names, ", ")))
	return r
}

func (s *session) terminate(ctx context.Context, id string, yes bool) error {
	t, err := s.inspector.Describe(ctx, id)
	if err != nil {
		return fmt.Errorf("transactional ID %q: %w", id, err)
	}
	if !t.Ongoing() {
		return fmt.Errorf("transactional ID %q has no ongoing transaction: its state is %s", id, t.State)
	}
	r := newTerminateReport(t, !yes)
	if t.TwoPhase() {
		s.Warnf("warning: this is a two-phase commit, and its other participants may have committed")
	}
	if !yes {
		r.addText("", "dry run: its records will be lost, even if its application counts them as written, as a Flink job does after a checkpoint")
		r.addStep("", "to abort it and fence the producer", txns.Command("terminate", []string{id}, append(s.ConnectionFlags(), "--yes")...))
		return s.print(r)
	}
	after, err := s.inspector.Terminate(ctx, t)
	r.State = after.State
	switch {
	case err != nil && after.Ongoing() && r.TimeoutMillis >= 0 && r.AgeMillis > r.TimeoutMillis && !broker.IsAuthorization(err):
		err = &cli.HintError{Err: err, Hint: "the transaction has outlasted its timeout too: try a restart of its coordinator, " +
			"which rcc txn blocked names; if transaction.version was lowered, first raise it again"}
	case err != nil:
	case after.State == "CompleteAbort":
		r.add("the transaction is aborted")
	default:
		r.add("the transaction has ended, but the producer may have committed it first; the state is now " + after.State)
	}
	return s.finish(r, err)
}
