package txncommit

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
)

// If the connection for EndTxn or AddPartitionsToTxn meets a rejected login, kgo takes that error for the coordinator's
// response, and fails its producer for good. No hook can change an error, so the producer's connections report a
// recent rejection as a temporary failure. kgo then retries the request, as after a lost connection.
//
// This file assumes the following of kgo. The tests are in kgo_test.go, unless a package is named.
//
//   - A plain rejection fails the producer, so the file is needed: TestKgoFailsItsProducerAtARejectedLogin.
//   - kgo retries after a dial or read error that is Temporary, and takes a Kafka error in it for retriable
//     by errors.As: TestKgoRetriesEndTxnAfterARecentRejection, and rcworker's TestRunOutlastsRejectedLogins
//     for certificates.
//   - Each Write begins with a request, no other request is in flight during SASLAuthenticate, and the first Read of
//     its response has room for all of it: TestKgoRetriesEndTxnAfterARecentRejection.
//   - Hooks get the connection that the dialer has returned, so Dialed must unwrap it: rcworker's
//     TestHooksOfATransformGetTheDialersConnections.
//   - A later DialTLSConfig(nil) cancels the application's: TestKgoAcceptsADialerAfterTLSIsUnset.

// RetryLogins returns the options for those connections. They must follow the application's, which source has.
func RetryLogins(source *kgo.Client, logins *monitor.Logins) []kgo.Opt {
	dial := kgoopt.ConnectionOf(source).Dial
	return []kgo.Opt{
		kgo.DialTLSConfig(nil), // dial applies it, and kgo rejects it together with a Dialer
		kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, logins.Classify(err)
			}
			return &loginConn{Conn: conn, logins: logins}, nil
		}),
	}
}

// Dialed returns the connection from the application's dialer, which its hooks may expect to be a *tls.Conn.
func Dialed(conn net.Conn) net.Conn {
	if c, ok := conn.(*loginConn); ok {
		return c.Conn
	}
	return conn
}

type loginConn struct {
	net.Conn
	logins *monitor.Logins
	// awaited is set from a SASLAuthenticate request to its response. kgo has no other request in flight then.
	awaited atomic.Pointer[kmsg.SASLAuthenticateResponse]
}

// Offsets in a frame, which begins with its size.
const sizeEnd, keyAt, versionAt, headerEnd = 4, 4, 6, 8

// Write relies on kgo to begin each write with a request.
func (c *loginConn) Write(frame []byte) (int, error) {
	if len(frame) >= headerEnd && kmsg.Key(binary.BigEndian.Uint16(frame[keyAt:])) == kmsg.SASLAuthenticate {
		c.awaited.Store(&kmsg.SASLAuthenticateResponse{Version: int16(binary.BigEndian.Uint16(frame[versionAt:]))})
	}
	n, err := c.Conn.Write(frame)
	if secure, ok := c.Conn.(*tls.Conn); ok && err != nil {
		_ = secure.NetConn().Close() // as kgo does, because Close would wait 5 s to send an alert
	}
	return n, err
}

func (c *loginConn) Read(p []byte) (int, error) {
	resp := c.awaited.Swap(nil)
	if resp == nil || len(p) < sizeEnd {
		n, err := c.Conn.Read(p)
		return n, c.logins.Classify(err) // in TLS 1.3, the first read has the rejection of a client certificate
	}

	n, err := io.ReadFull(c.Conn, p[:sizeEnd])
	size := int64(binary.BigEndian.Uint32(p))
	if err != nil || size > int64(len(p)-sizeEnd) { // kgo's buffer has room for any rejection
		return n, err
	}
	frame := p[:sizeEnd+size]
	if n, err := io.ReadFull(c.Conn, frame[sizeEnd:]); err != nil {
		return sizeEnd + n, err
	}
	if err := c.logins.Classify(rejectionIn(frame, resp)); monitor.IsRecentRejection(err) {
		return 0, err
	}
	return len(frame), nil
}

// rejectionIn returns the error in a response, or nil. It leaves a malformed one to kgo.
func rejectionIn(frame []byte, resp *kmsg.SASLAuthenticateResponse) error {
	bodyAt := headerEnd
	if resp.IsFlexible() {
		bodyAt++ // the header has no tagged fields
	}
	if len(frame) < bodyAt || resp.ReadFrom(frame[bodyAt:]) != nil || resp.ErrorCode == 0 {
		return nil
	}
	var err error = retriableCodeError{kerr.TypedErrorForCode(resp.ErrorCode)}
	if resp.ErrorMessage != nil {
		err = fmt.Errorf("%w: %s", err, *resp.ErrorMessage)
	}
	return err
}

// retriableCodeError is its code for errors.Is, and a retriable copy for errors.As, by which kgo decides.
type retriableCodeError struct{ code *kerr.Error }

func (e retriableCodeError) Error() string { return e.code.Error() }

func (e retriableCodeError) Unwrap() []error {
	retriable := *e.code
	retriable.Retriable = true
	return []error{&retriable, e.code}
}
