package check

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
)

// validateTopics requires either topics or --all-topics. Partition numbers and offsets mean
// something else in each topic, so with the latter they would leave out data by accident.
func (f *auditFlags) validateTopics(topics []string) error {
	switch {
	case !f.allTopics && len(topics) == 0:
		return &cli.UsageError{Err: errors.New("no topic given"), Hint: "pass one or more topics, or --all-topics"}
	case !f.allTopics:
	case len(topics) > 0:
		return &cli.UsageError{Err: errors.New("--all-topics and TOPIC are mutually exclusive")}
	case len(f.partitions.List) > 0:
		return &cli.UsageError{Err: errors.New("--all-topics and --partitions are mutually exclusive")}
	case f.from.Kind == cli.AtOffset, f.from.Kind == cli.AfterStart, f.until.Kind == cli.AtOffset:
		return &cli.UsageError{Err: errors.New("--all-topics takes no offset in --from or --until"), Hint: "use a time, as in --from @-1h, or name the topics"}
	}
	return nil
}

// topics returns the topics to audit. The scope is nil without --all-topics.
func (f *auditFlags) topics(ctx context.Context, client *kgo.Client) ([]string, *checkreport.AuditScope, error) {
	if !f.allTopics {
		return f.selection.Topics, nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	resp, err := broker.Hedge(ctx, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		req := kmsg.NewPtrMetadataRequest()
		req.IncludeTopicAuthorizedOperations = true
		return req.RequestWith(ctx, client)
	})
	if err != nil {
		return nil, nil, &cli.UndecidedError{Err: cli.WrapRequestError("Metadata", err)}
	}
	var topics []string
	scope := &checkreport.AuditScope{WithoutRead: []string{}, ACLsMayHideOthers: true}
	for _, t := range resp.Topics {
		switch {
		case t.Topic == nil:
			return nil, nil, &cli.UndecidedError{Err: errors.New("the Metadata response has a topic without a name")}
		case t.IsInternal:
		case deniesRead(t.AuthorizedOperations):
			scope.WithoutRead = append(scope.WithoutRead, *t.Topic)
		default:
			topics = append(topics, *t.Topic)
		}
	}
	slices.Sort(topics)
	slices.Sort(scope.WithoutRead)
	scope.Selected = len(topics)
	return topics, scope, nil
}

// deniesRead interprets a topic's authorized operations (KIP-430). Some brokers do not report them,
// which must not exclude the topic. They count only with DESCRIBE, which every visible topic has.
func deniesRead(operations int32) bool {
	return operations&(1<<kmsg.ACLOperationDescribe) != 0 && operations&(1<<kmsg.ACLOperationRead) == 0
}
