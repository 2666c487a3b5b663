package rcconsumer_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// endTxnLoss drops EndTxn requests or their responses.
type endTxnLoss struct{ requests, responses atomic.Bool }

func (l *endTxnLoss) options(c *kafkatest.Cluster) []kgo.Opt {
	return []kgo.Opt{
		kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := c.Dial(ctx, network, address)
			return &endTxnConn{Conn: conn, loss: l}, err
		}),
		kgo.RetryTimeoutFn(func(key int16) time.Duration {
			if key == kmsg.EndTxn.Int16() {
				return time.Millisecond
			}
			return kafkatest.Timeout
		}),
	}
}

type endTxnConn struct {
	net.Conn
	loss     *endTxnLoss
	dropID   atomic.Uint32 // correlation ID of the response to drop, plus 1
	response bytes.Buffer
}

func (c *endTxnConn) Write(request []byte) (int, error) {
	if kmsg.Key(binary.BigEndian.Uint16(request[4:])) == kmsg.EndTxn {
		if c.loss.requests.Load() {
			return 0, io.EOF
		}
		if c.loss.responses.Load() {
			c.dropID.Store(binary.BigEndian.Uint32(request[8:]) + 1)
		}
	}
	return c.Conn.Write(request)
}

func (c *endTxnConn) Read(p []byte) (int, error) {
	if c.response.Len() == 0 {
		var header [8]byte // size and correlation ID
		if _, err := io.ReadFull(c.Conn, header[:]); err != nil {
			return 0, err
		}
		if binary.BigEndian.Uint32(header[4:])+1 == c.dropID.Load() {
			c.loss.responses.Store(false)
			return 0, io.EOF
		}
		c.response.Write(header[:])
		if _, err := io.CopyN(&c.response, c.Conn, int64(binary.BigEndian.Uint32(header[:]))-4); err != nil {
			return 0, err
		}
	}
	return c.response.Read(p)
}

func TestRealTransactSessionResolvesLostEndTxn(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		var loss endTxnLoss
		e := newETL(t, c, append(loss.options(c), protocol)...)
		e.copy("a")
		loss.responses.Store(true)
		e.commit()
		require.False(t, loss.responses.Load(), "no response was dropped")

		for _, try := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			e.copy("bc")
			require.NoError(t, e.Client().Flush(t.Context()))
			loss.requests.Store(true)
			committed, err := e.End(t.Context(), try)
			require.False(t, committed)
			loss.requests.Store(false)
			if err != nil { // Kafka 3.9 fences a producer whose epoch bump aborts
				require.ErrorIs(t, err, kerr.ProducerFenced)
				e.Close()
				e.start()
			}
		}
		e.copy("bc")
		e.commit()
		e.requireOutput("abc")
	})
}

func TestTransactSessionStopsIfOutcomeStaysUnknown(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		var loss endTxnLoss
		e := newETL(t, c, loss.options(c)...)
		e.copy("a")
		loss.responses.Store(true)
		fault := e.fail(kmsg.OffsetFetch, kerr.CoordinatorLoadInProgress, -1)
		e.end(kgo.TryCommit, false, rcconsumer.ErrTransactionOutcomeUnknown)
		fault.Remove()
		require.ErrorIs(t, e.Begin(), rcconsumer.ErrTransactionOutcomeUnknown)
		e.end(kgo.TryAbort, false, rcconsumer.ErrTransactionOutcomeUnknown)

		e.Close()
		e.start()
		e.copy("bc")
		e.commit()
		e.requireOutput("abc")
	})
}
