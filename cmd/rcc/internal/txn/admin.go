package txn

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/txns"
)

// adminTimeout applies to each ID or topic, so that a slow one does not fail those after it.
func adminTimeout(client *kgo.Client) time.Duration { return 3 * cli.Timeout(client) }

// withAdmin calls run with an admin client.
func (s *session) withAdmin(ctx context.Context, run func(context.Context, *kadm.Client) error) error {
	return s.connected(ctx, func(ctx context.Context) error { return run(ctx, kadm.NewClient(s.inspector.Client)) })
}

// failures lists the requests that are missing from a report.
type failures struct {
	Errors    []string `json:"errors,omitempty"`
	undecided bool     // an error other than an unknown name
}

// add records an error of kadm, if any. The subject may be empty.
func (f *failures) add(subject string, key kmsg.Key, err error) {
	if err == nil {
		return
	}
	if subject != "" {
		subject += ": "
	}
	shards := []kadm.ShardError{{Err: cli.UnwrapAuthError(err), Broker: kadm.BrokerDetail{NodeID: txns.AnyBroker}}}
	if all, ok := errors.AsType[*kadm.ShardErrors](err); ok {
		shards = all.Errs
	}
	for _, shard := range shards {
		err := &txns.RequestError{Key: key, Broker: shard.Broker.NodeID, Err: cli.NameTimeout(shard.Err)}
		f.Errors = append(f.Errors, subject+err.Error())
		f.undecided = f.undecided || !errors.Is(err, kerr.TransactionalIDNotFound) && !errors.Is(err, kerr.UnknownTopicOrPartition)
	}
}

// finishPartial prints a report and then its failures.
func (s *session) finishPartial(ctx context.Context, d document, f failures) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return cli.ErrInterrupted
	}
	var outcome error
	if f.undecided {
		outcome = &cli.ExitCodeError{Code: cli.ExitUndecided}
	} else if len(f.Errors) > 0 {
		outcome = &cli.ExitCodeError{Code: cli.ExitError}
	}
	outcome = s.finish(d, outcome)
	for _, text := range f.Errors {
		s.PrintError(errors.New(text))
	}
	return outcome
}

// cell formats a number for a table. Negative means absent, here and below.
func cell[T int16 | int32 | int64](n T) string {
	if n < 0 {
		return ""
	}
	return strconv.FormatInt(int64(n), 10)
}

func timeCell(unixMillis int64) string {
	if unixMillis < 0 {
		return ""
	}
	return time.UnixMilli(unixMillis).UTC().Format(time.RFC3339)
}

func durationCell(millis int64) string {
	if millis < 0 {
		return ""
	}
	return (time.Duration(millis) * time.Millisecond).String()
}
