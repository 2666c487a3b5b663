package txn

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

var states = []string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence", "CompleteCommit", "CompleteAbort"}

type listFilter struct {
	states    []string
	producers []int64
	pattern   string
	minMillis int64
}

func (s *session) listCommand() *cobra.Command {
	var f listFilter
	cmd := &cobra.Command{
		Use:   "list",
		Short: "list transactional IDs and their states",
		Long: `List transactional IDs and their states. Kafka silently omits IDs that you may
not describe, and IDs whose coordinator is offline. rcc warns if either is
possible, and exits with 4 if the list is then empty. To rule out hidden IDs, it
reads the ACLs, which needs DESCRIBE on the cluster.`,
		Example: "  rcc txn list --state ongoing -b kafka-1:9092",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usage("rcc txn list takes no arguments")
			}
			pattern, err := f.parse()
			if err != nil {
				return err
			}
			return s.withAdmin(cmd.Context(), func(ctx context.Context, admin *kadm.Client) error { return s.list(ctx, admin, f, pattern) })
		},
	}
	cmd.Flags().StringSliceVar(&f.states, "state", nil, "only these `STATES`: "+strings.Join(states, ", "))
	cmd.Flags().Int64SliceVar(&f.producers, "producer-id", nil, "only these producer `IDS`")
	cmd.Flags().StringVar(&f.pattern, "transactional-id-pattern", "", "only IDs that match `REGEXP` in full")
	cmd.Flags().Int64Var(&f.minMillis, "duration-filter", -1, "only transactions open for longer than `MILLISECONDS`, or a duration such as 5m")
	cli.AcceptDuration(cmd.Flags().Lookup("duration-filter"), time.Millisecond, "milliseconds")
	_ = cmd.RegisterFlagCompletionFunc("state", cli.CompleteList(states)) // the flag exists
	return cmd
}

// parse corrects the spelling of the states and compiles the pattern.
func (f *listFilter) parse() (*regexp.Regexp, error) {
	for i, state := range f.states {
		known := cli.Choice{Allowed: states}
		if known.Set(state) != nil {
			return nil, usage(fmt.Sprintf("unknown state %q, want one of %s", state, strings.Join(states, ", ")))
		}
		f.states[i] = known.Value
	}
	pattern, err := regexp.Compile("^(?s:" + cmp.Or(f.pattern, ".*") + ")$")
	if err != nil {
		return nil, usage("--transactional-id-pattern: " + err.Error())
	}
	return pattern, nil
}

// list applies the pattern and the duration itself, because older brokers ignore
// those filters.
func (s *session) list(ctx context.Context, admin *kadm.Client, f listFilter, pattern *regexp.Regexp) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout(s.inspector.Client))
	defer cancel()
	r := listReport{Schema: schema("list"), Transactions: []listing{}}
	listed, err := admin.ListTransactions(ctx, f.producers, f.states)
	r.add("", kmsg.ListTransactions, err)
	var described kadm.DescribedTransactions
	if f.minMillis >= 0 && len(listed) > 0 {
		described, err = admin.DescribeTransactions(ctx, listed.TransactionalIDs()...)
		r.add("", kmsg.DescribeTransactions, err)
	}
	for _, t := range listed.Sorted() {
		d := described[t.TxnID]
		r.add(t.TxnID, kmsg.DescribeTransactions, d.Err)
		if pattern.MatchString(t.TxnID) && (f.minMillis < 0 || openMillis(d) > f.minMillis) {
			r.Transactions = append(r.Transactions, listing{t.TxnID, t.Coordinator, t.ProducerID, t.State})
		}
	}
	if len(r.Errors) == 0 {
		if gap := s.inspector.CheckIDsListed(ctx); gap != nil && len(r.Transactions) == 0 {
			r.Errors = []string{"transactional IDs may be hidden: " + gap.Error()}
			r.undecided = true
		} else if gap != nil {
			r.Incomplete = gap.Error()
			s.Warnf("other transactional IDs may be hidden: %v", gap)
		}
	}
	return s.finishPartial(ctx, r, r.failures)
}

type listing struct {
	TransactionalID string `json:"transactional_id"`
	Coordinator     int32  `json:"coordinator"`
	ProducerID      int64  `json:"producer_id"`
	State           string `json:"state"`
}

var listingHeader = []string{"TRANSACTIONAL-ID", "COORDINATOR", "PRODUCER", "STATE"}

func (l listing) cells() []string {
	return []string{l.TransactionalID, cell(l.Coordinator), cell(l.ProducerID), l.State}
}

type listReport struct {
	Schema       string    `json:"schema"`
	Transactions []listing `json:"transactions"`
	Incomplete   string    `json:"incomplete,omitempty"` // why IDs may be hidden
	failures
}

func (r listReport) writeText(w io.Writer) error {
	rows := [][]string{listingHeader}
	for _, t := range r.Transactions {
		rows = append(rows, t.cells())
	}
	return cli.WriteTable(w, rows)
}
