package consume

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clientconf"
)

// withStrategyHint adds the setting that joins the group to INCONSISTENT_GROUP_PROTOCOL. It returns
// other errors unchanged.
func withStrategyHint(ctx context.Context, client *kgo.Client, group string, err error) error {
	if !errors.Is(err, kerr.InconsistentGroupProtocol) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	described, _ := kadm.NewClient(client).DescribeGroups(ctx, group) // on failure, the hint is a guess
	return &cli.HintError{
		Err:  fmt.Errorf("group %s: %w", group, kerr.InconsistentGroupProtocol),
		Hint: strategyHint(described[group]),
	}
}

func strategyHint(group kadm.DescribedGroup) string {
	switch {
	case group.ProtocolType != "" && group.ProtocolType != "consumer":
		return fmt.Sprintf("choose another group: this one has the protocol type %q, and is not for consumers", group.ProtocolType)
	case group.Protocol == "": // as during a rebalance
		return "use the assignment strategy of the group's members: for the defaults of librdkafka and Sarama, pass -X partition.assignment.strategy=range"
	case !clientconf.SupportsAssignor(group.Protocol):
		return fmt.Sprintf("choose another group: its members use the partition.assignment.strategy %q, which rcc does not support", group.Protocol)
	}
	return "use the assignment strategy of the group's members: pass -X partition.assignment.strategy=" + group.Protocol
}
