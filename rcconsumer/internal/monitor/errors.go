package monitor

import (
	"context"
	"errors"
	"net"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
)

// IsTransport reports whether a request failed without a response.
func IsTransport(err error) bool {
	var (
		netErr    net.Error
		kafka     *kerr.Error
		errno     syscall.Errno
		firstRead *kgo.ErrFirstReadEOF
	)
	if errors.As(err, &kafka) {
		return false
	}
	return errors.As(err, &netErr) || errors.As(err, &errno) || errors.As(err, &firstRead) || kgo.IsRetryableBrokerErr(err) || errors.Is(err, context.DeadlineExceeded) ||
		broker.IsUnknownBroker(err)
}

// IsCancelled reports whether the client cancelled a request. Such an error does
// not indicate a broker problem.
func IsCancelled(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, kgo.ErrClientClosed) || broker.IsDialCancelled(err)
}

// IsAbandonedLogin reports whether the client gave up a connection that had not failed.
func IsAbandonedLogin(err error) bool { return IsCancelled(err) || broker.IsSASLFallback(err) }
