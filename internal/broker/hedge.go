package broker

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	maxHedged = 4
	// hedgeAfter exceeds the longest throttle time of a request quota, by default 1 second.
	hedgeAfter = 1500 * time.Millisecond
)

// Hedge keeps one broker from failing a request that kgo may send to any, and sends to the
// next each time. It calls send again when a call is slow or its connection fails, and returns
// the first other result, or else the last. Calls are concurrent, and must change nothing.
func Hedge[Result any](ctx context.Context, send func(context.Context) (Result, error)) (Result, error) {
	type outcome struct {
		result Result
		err    error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	outcomes := make(chan outcome, maxHedged)
	for sent, failed := 0, 0; ; {
		if sent < maxHedged {
			sent++
			running.Go(func() {
				result, err := send(ctx)
				outcomes <- outcome{result, err}
			})
		}
		select {
		case <-time.After(hedgeAfter):
		case o := <-outcomes:
			failed++
			if failed == maxHedged || ctx.Err() != nil || !isOneBrokersFailure(o.err) {
				return o.result, o.err
			}
		}
	}
}

// isOneBrokersFailure includes a connection that is closed at once, which kgo does not retry.
// A proxy does that when its broker is down.
func isOneBrokersFailure(err error) bool {
	_, closed := errors.AsType[*kgo.ErrFirstReadEOF](err)
	return closed || IsRetriable(err)
}
