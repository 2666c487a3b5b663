package exporter

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
)

// connectLog is a kgo hook that logs when connections to a broker begin to fail. The collection
// reports that only after its retries, which can take many intervals.
type connectLog struct {
	app     *cli.App
	enabled atomic.Bool
	failing sync.Map // the addresses whose latest connection failed
}

// OnBrokerConnect implements [kgo.HookBrokerConnect].
func (l *connectLog) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	address := net.JoinHostPort(meta.Host, strconv.Itoa(int(meta.Port)))
	switch {
	case err == nil:
		l.failing.Delete(address)
	case !l.enabled.Load(), errors.Is(err, context.Canceled), errors.Is(err, kgo.ErrClientClosed), broker.IsDialCancelled(err):
	default:
		if _, logged := l.failing.LoadOrStore(address, true); !logged {
			l.app.Warnf("%s cannot connect to the broker at %s: %s", time.Now().UTC().Format(time.RFC3339), address, cli.OneLine(cli.NameTimeout(err).Error()))
			l.app.WarnUnreachable()
		}
	}
}
