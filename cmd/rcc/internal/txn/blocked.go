package txn

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/txns"
)

func (s *session) blockedCommand() *cobra.Command {
	var minAge time.Duration
	cmd := &cobra.Command{
		Use:   "blocked [TOPIC[/PARTITION]...]",
		Short: "show the transaction that holds back each partition",
		Long: `Print each transaction that has held the last stable offset (LSO) of a partition
for at least a second, with its verdict, its partitions and the next step, and
then the open transactions behind it. For __consumer_offsets, name the groups
that it blocks. The default is every topic that you may describe.

--min-age omits younger transactions, except hanging and unknown ones, whose
start time is not known.

With -J, findings has one entry per partition, and its key behind lists the
later open transactions. For __consumer_offsets, groups names the groups with an
offset commit in the transaction, and groups_incomplete says why some may be
missing: a read failed or exceeded 64 MiB.

The exit code is 3 if a partition is blocked, or else 4 if one could not be read,
you may describe none, or --min-age meets a transaction without a verdict.`,
		Example: `  rcc txn blocked orders -b kafka-1:9092
  rcc txn blocked --min-age 5m -b kafka-1:9092`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if minAge < 0 {
				return &cli.UsageError{Err: errors.New("--min-age must not be negative")}
			}
			return s.scan(cmd, args, func(ctx context.Context, scope []txns.TopicPartition) ([]finding, error) {
				open, err := s.inspector.BlockedAndBehind(ctx, scope)
				found := s.keepOld(nest(s.newFindings(s.prove(ctx, open))), minAge)
				s.loadGroups(ctx, found)
				return found, err
			}, func(f txns.Finding) bool {
				return f.LastStableOffset >= 0 && (minAge == 0 || f.Verdict != txns.Unknown)
			})
		},
	}
	cmd.Flags().DurationVar(&minAge, "min-age", 0, "omit a partition if its blocking transaction is younger than `DURATION` and not hanging")
	s.registerAssume(cmd)
	return cmd
}

// nest moves all but the first of each partition's findings, which are sorted, behind it.
func nest(open []finding) (found []finding) {
	for _, f := range open {
		if last := len(found) - 1; last >= 0 && found[last].source.TopicPartition == f.source.TopicPartition {
			found[last].Behind = append(found[last].Behind, f)
		} else {
			found = append(found, f)
		}
	}
	return found
}

// keepOld also keeps the findings that no coordinator tracks. Their age is only that of the last
// record's timestamp.
func (s *session) keepOld(found []finding, minAge time.Duration) []finding {
	all := len(found)
	found = slices.DeleteFunc(found, func(f finding) bool {
		return f.Verdict != txns.Unknown && !isHanging(f.source) && f.source.Age >= 0 && f.source.Age < minAge
	})
	s.tooYoung = all - len(found)
	if s.tooYoung > 0 {
		s.Infof("not listed: %s blocked for less than %s", cli.Plural(int64(s.tooYoung), "partition"), minAge)
	}
	return found
}
