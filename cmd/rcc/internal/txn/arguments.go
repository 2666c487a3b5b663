package txn

import (
	"errors"
	"math"
	"slices"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/txns"
)

func usage(text string) error { return &cli.UsageError{Err: errors.New(text)} }

// target holds the flags of kafka-transactions.sh that replace an argument.
type target struct{ topic, partition, startOffset, id string }

func (t *target) registerPartition(cmd *cobra.Command) {
	cmd.Flags().StringVar(&t.topic, "topic", "", "`TOPIC`, instead of an argument")
	cmd.Flags().StringVar(&t.partition, "partition", "", "`PARTITION` of --topic")
}

// registerID prepares a command that looks up the coordinator of an ID.
func (t *target) registerID(cmd *cobra.Command) {
	cmd.Long += cli.CreatesTransactionTopicHelp
	cmd.Flags().StringVar(&t.id, "transactional-id", "", "`ID`, instead of an argument")
}

// appendTo appends the flags to args as one argument.
func (t *target) appendTo(args []string) []string {
	arg := t.id + t.topic
	if t.partition != "" {
		arg += "/" + t.partition
	}
	if t.startOffset != "" {
		arg += "@" + t.startOffset
	}
	if arg == "" {
		return args
	}
	return append(args, arg)
}

// parseScope parses TOPIC[/PARTITION] arguments. It returns nil if there are none.
func parseScope(args []string) (scope []txns.TopicPartition, err error) {
	for _, arg := range args {
		tp, err := cli.ParseTopicPartition(arg)
		if err != nil {
			return nil, err
		}
		if tp.Partition == cli.AllPartitions {
			tp.Partition = txns.AllPartitions
		}
		scope = append(scope, txns.TopicPartition(tp))
	}
	return scope, nil
}

// parseStart parses a single TOPIC/PARTITION@START argument.
func parseStart(args []string) (txns.TopicPartition, int64, error) {
	if len(args) == 1 {
		if partition, start, ok := cli.CutOffset(args[0]); ok {
			if tp, err := cli.ParseTopicPartition(partition); err != nil || tp.Partition != cli.AllPartitions {
				return txns.TopicPartition(tp), start, err
			}
		}
	}
	return txns.TopicPartition{}, 0, &cli.UsageError{
		Err:  errors.New("want one argument: TOPIC/PARTITION@START"),
		Hint: "START is the transaction's first offset, which rcc txn blocked prints",
	}
}

func validateIDs(ids []string) error {
	switch {
	case len(ids) == 0 || slices.Contains(ids, ""):
		return &cli.UsageError{Err: errors.New("no transactional ID given"), Hint: "rcc txn list prints the IDs"}
	case slices.ContainsFunc(ids, func(id string) bool { return len(id) > math.MaxInt16 }):
		return usage("transactional ID is too long")
	}
	return nil
}
