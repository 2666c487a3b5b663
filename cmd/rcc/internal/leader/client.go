// Package leader sends the requests of package broker for the commands of rcc. It batches
// them per broker, retries them at the current leader, and waits for quotas.
//
// A failure is recorded in the Err field of each partition that it affects. Later
// calls skip such partitions, so callers check once, after the last call.
package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
)

const (
	minBackoff, maxBackoff = 20 * time.Millisecond, 250 * time.Millisecond
	stallWarning           = 5 * time.Second
)

// Errors that have no Kafka error code.
var (
	ErrNoLeader  = errors.New("partition has no leader")
	ErrRecreated = errors.New("the topic was recreated")
)

// Client sends the requests. Concurrent calls must not share partitions.
type Client struct {
	Kgo *kgo.Client
	// RetryTimeout is how long a partition is retried without progress. The time that a
	// quota makes it wait does not count.
	RetryTimeout time.Duration
	// Throttle limits the rate of [Client.Read].
	Throttle cli.Throttle
	// MaxPartitionBytes, unless 0, limits what [Client.Read] requests per partition. The
	// kgo.FetchMaxBytes of Kgo limits a whole response.
	MaxPartitionBytes int32
	// OnStall, if set, is called once per call, when a partition has been failing for
	// five seconds.
	OnStall func(*Partition)

	throttles broker.Throttles
}

// retry calls send concurrently for each leader, with its partitions, and again for
// those that send marks with a retriable error.
func (c *Client) retry(ctx context.Context, partitions []*Partition, send func(node int32, led []*Partition)) {
	pending := slices.DeleteFunc(slices.Clone(partitions), func(p *Partition) bool { return p.Err != nil })
	for _, p := range pending {
		p.stalled = 0
	}
	warned := c.OnStall == nil
	for backoff := minBackoff; len(pending) > 0; backoff = min(2*backoff, maxBackoff) {
		sendToLeaders(pending, send)
		pending = slices.DeleteFunc(pending, func(p *Partition) bool { return !c.mayRetry(ctx, p) })
		if len(pending) == 0 {
			return
		}
		if i := slices.IndexFunc(pending, func(p *Partition) bool { return p.stalled >= stallWarning }); i >= 0 && !warned {
			warned = true
			c.OnStall(pending[i])
		}
		began := time.Now()
		contexts.Sleep(ctx, backoff)
		c.Refresh(ctx, pending)
		pending = slices.DeleteFunc(pending, func(p *Partition) bool {
			p.stalled += time.Since(began)
			return p.Err != nil
		})
	}
}

func sendToLeaders(partitions []*Partition, send func(node int32, led []*Partition)) {
	byLeader := map[int32][]*Partition{}
	for _, p := range partitions {
		if p.Leader < 0 {
			p.Err = ErrNoLeader
		} else {
			byLeader[p.Leader] = append(byLeader[p.Leader], p)
		}
	}
	var wg sync.WaitGroup
	for node, led := range byLeader {
		wg.Go(func() { send(node, led) })
	}
	wg.Wait()
}

// mayRetry reports whether p has an error that another attempt may clear. Otherwise it
// makes the error final.
func (c *Client) mayRetry(ctx context.Context, p *Partition) bool {
	switch {
	case p.Err == nil:
	case ctx.Err() != nil:
		p.Err = ctx.Err()
	case errors.Is(p.Err, kerr.UnknownServerError) && !errors.As(p.Err, new(*OffsetError)): // of a Fetch
		return p.stalled < min(c.RetryTimeout, broker.UnexplainedErrorTime)
	case !isRetriable(p.Err):
	case p.stalled >= c.RetryTimeout:
		p.Err = &stallError{p.Err, c.RetryTimeout}
	default:
		return true
	}
	return false
}

// stallError is a retriable error that outlasted the retries.
type stallError struct {
	error
	timeout time.Duration
}

func (e *stallError) Error() string {
	if cli.IsTimeout(e.error) {
		return fmt.Sprintf("%v (no progress for %s; -X request.timeout.ms raises the timeout)", e.error, e.timeout)
	}
	return fmt.Sprintf("%v (no progress for %s)", e.error, e.timeout)
}
func (e *stallError) Unwrap() error { return e.error }

// finalError is an error that is never retried.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// isRetriable includes the errors of no known class.
func isRetriable(err error) bool {
	_, final := errors.AsType[finalError](err)
	return err != nil && !final && !broker.IsPermanent(err) && !cli.IsSASLError(err)
}
