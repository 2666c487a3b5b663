package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// ErrOmitted is retriable, because a broker may omit a partition that it has just lost.
var ErrOmitted = errors.New("missing from the response")

// UnexplainedErrorTime is how long a command repeats a Fetch after UNKNOWN_SERVER_ERROR. That error is not
// retriable, but some brokers return it once while a partition moves.
const UnexplainedErrorTime = 10 * time.Second

// VersionError means that the negotiated version of a request has no isolation level.
type VersionError struct {
	Request   string
	Got, Need int16
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("the broker is too old to support isolation levels: it has %s v%d, and they need v%d", e.Request, e.Got, e.Need)
}

// IsRetriable reports whether err may be temporary. Unlike in kgo, that includes a connection
// that is closed at once and the errors of a custom dialer: a proxy causes those while its broker
// is down.
//
// Some errors, such as a malformed response, are neither retriable nor [IsPermanent]. A
// library returns those to its application; a command retries them until its timeout.
func IsRetriable(err error) bool {
	_, closed := errors.AsType[*kgo.ErrFirstReadEOF](err)
	return IsRetriableAtStart(err) || (closed || IsDialerError(err)) && !IsPermanent(err)
}

// IsRetriableAtStart is like [IsRetriable], for a client to which no broker has responded yet. It
// excludes the failures that a wrong TLS, SASL or dialer setting has in common with an outage.
func IsRetriableAtStart(err error) bool {
	if err == nil || IsPermanent(err) {
		return false
	}
	_, network := errors.AsType[net.Error](err)
	return network || kerr.IsRetriable(err) || kgo.IsRetryableBrokerErr(err) || IsUnknownBroker(err) ||
		isOneOf(err, ErrOmitted, context.DeadlineExceeded)
}

// IsPermanent reports whether it is known that repeating the request would not help.
// Repeating a rejected login could also lock the account.
func IsPermanent(err error) bool {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return !code.Retriable
	}
	return IsTLS(err) || IsUnsupported(err) || errors.Is(err, ErrQuotaTooLow)
}

// IsAuthorization reports whether an ACL is missing.
func IsAuthorization(err error) bool {
	return isOneOf(err, kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed,
		kerr.ClusterAuthorizationFailed, kerr.TransactionalIDAuthorizationFailed)
}

// LoginGrace is how long a broker may reject logins before that counts as a wrong setting.
// rcworker and rcpostgres use only the public API, so each has a copy.
const LoginGrace = time.Minute

// IsRejectedLogin reports whether err is a SASL or TLS handshake failure.
func IsRejectedLogin(err error) bool {
	return IsSASL(err) || IsTLS(err) || errors.Is(err, kerr.SecurityDisabled)
}

// IsSASL reports whether a broker rejected SASL authentication.
func IsSASL(err error) bool {
	return isOneOf(err, kerr.SaslAuthenticationFailed, kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState)
}

// IsTLS reports whether either side rejected the TLS handshake, or the server does not
// use TLS.
func IsTLS(err error) bool {
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	_, alert := errors.AsType[tls.AlertError](err)
	op, isOp := errors.AsType[*net.OpError](err)
	received := isOp && op.Op == "remote error" // how crypto/tls wraps the server's alert
	return unverified || notTLS || alert || received || IsUnparsableCertificate(err)
}

// IsUnsupported reports whether the broker or kgo.MaxVersions lacks a request, or the
// version of it that is needed.
func IsUnsupported(err error) bool {
	_, version := errors.AsType[*VersionError](err)
	return version || lacksRequest(err)
}

func isOneOf(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
