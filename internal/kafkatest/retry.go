package kafkatest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// retryTimeout limits the retries of one request. After a crash or pause, a
// coordinator can take over a minute to complete pending transactions.
const retryTimeout = 3 * Limit

// retry calls request, which must be idempotent, until it succeeds. A
// non-retriable error fails the test.
func retry(t testing.TB, description string, request func(context.Context) error) {
	t.Helper()
	Within(t, retryTimeout, description, func(ctx context.Context) (string, bool) {
		err := request(ctx)
		if err != nil && !isRetriable(err) {
			t.Fatalf("%s: %v", description, err)
		}
		return fmt.Sprint(err), err == nil
	})
}

// isRetriable reports whether err is transient, as during a leader election,
// coordinator load, marker write or broker restart.
func isRetriable(err error) bool {
	if isTransport(err) || kgo.IsRetryableBrokerErr(err) || strings.HasSuffix(err.Error(), "unknown broker") {
		return true // kgo reports "unknown broker" while a broker is missing from metadata
	}
	var broker *kerr.Error
	// kerr does not mark CONCURRENT_TRANSACTIONS as retriable, because kgo retries
	// it separately.
	return errors.As(err, &broker) && (broker.Retriable || broker.Code == kerr.ConcurrentTransactions.Code)
}

// isTransport reports whether err is a connection failure. The broker may or may
// not have processed the request.
func isTransport(err error) bool {
	var netErr net.Error
	return errors.Is(err, io.EOF) || errors.As(err, &netErr) && !errors.Is(err, context.DeadlineExceeded)
}

// neverSent reports whether err is a dial failure, so the request cannot have
// reached the broker.
func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}
