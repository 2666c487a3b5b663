package recipes

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

// Handler is the type of rcworker.Config.Handle.
type Handler = func(context.Context, *kgo.Record) error

// GiveUpAfter ends the retries of a record once it is older than age: its next error counts as permanent.
//
// A record that is already that old, as in a backlog, gets one attempt. So after a longer outage of the database, good
// records become dead letters too. A dead letter whose call has timed out may have been applied all the same.
func GiveUpAfter(age time.Duration, handle Handler) Handler {
	return func(ctx context.Context, r *kgo.Record) error {
		err := handle(ctx, r)
		if err != nil && time.Since(r.Timestamp) > age {
			return rcworker.Permanent(err) // to the dead-letter topic
		}
		return err
	}
}

// WhenDue configures a worker that handles each record once it is as old as delay. The default Backoff adds up to
// 11 s. Keep Retries unlimited, or waiting records become dead letters.
//
// The config runs one call at a time for each partition, so a waiting record delays the later ones. If that is too slow,
// or due times are out of order, replace Order with IsolateKeys, within its limits.
//
// The log, Healthz and the alerts report waiting records as failing, so give this worker a consumer group of its own.
func WhenDue(delay time.Duration, handle Handler) rcworker.Config {
	ifDue := func(ctx context.Context, r *kgo.Record) error {
		if time.Since(r.Timestamp) < delay {
			return rcworker.KeyFailure(errors.New("not due yet")) // not an outage
		}
		return handle(ctx, r)
	}
	return rcworker.Config{Handle: ifDue, Concurrency: 64, Order: rcworker.ByPartition, Retries: math.MaxInt, DeadLetterTopic: "orders.dead"}
}
