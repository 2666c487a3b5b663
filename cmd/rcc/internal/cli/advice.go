package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// ConnectError wraps a connection failure with the stage that failed: SASL, TLS,
// protocol or network.
func (a *App) ConnectError(seeds []string, err error) error {
	at := strings.Join(seeds, ",")
	switch {
	case IsSASLError(err), a.closedDuringSASL(err):
		return fmt.Errorf("cannot log in at %s: %w", at, err)
	case IsTLSError(err):
		return fmt.Errorf("no TLS connection to %s: %w", at, err)
	case isOtherProtocol(err):
		return NotKafkaError(seeds, err)
	case errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("nothing came back in time: %w", err)
	}
	return fmt.Errorf("no broker answers at %s: %w", at, err)
}

// NotKafkaError wraps the error from a server that does not speak the Kafka
// protocol.
func NotKafkaError(seeds []string, err error) error {
	return &HintError{
		Err:  fmt.Errorf("no Kafka at %s: %w", strings.Join(seeds, ","), err),
		Hint: "look at the port and security.protocol: what answers there speaks another protocol, or TLS",
	}
}

// advice returns a troubleshooting hint for err, or "" if there is none.
func (a *App) advice(err error) string {
	for _, advise := range []func(error) string{a.aclAdvice, a.saslAdvice, a.tlsAdvice, a.networkAdvice} {
		if text := advise(err); text != "" {
			return text
		}
	}
	return ""
}

// principal describes the identity that the client authenticates as.
func (a *App) principal() string {
	switch {
	case a.Config.User != "":
		return "user " + a.Config.User
	case a.Config.ClientCertificate:
		return "the user of the client's certificate"
	}
	return "the anonymous user"
}

func (a *App) aclAdvice(err error) string {
	needs, demo := "", strings.HasSuffix(a.Command, " demo")
	switch {
	case strings.HasPrefix(a.Command, "rcc check") && isAuthorizationError(err):
		needs = "the rights that rcc check plan lists"
	case errors.Is(err, kerr.TopicAuthorizationFailed) && demo:
		needs = "CREATE, DESCRIBE, WRITE, READ and DELETE on topics that begin with rcc-demo-"
	case errors.Is(err, kerr.GroupAuthorizationFailed) && demo:
		needs = "READ and DELETE on groups that begin with rcc-demo-"
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		needs = "READ and DESCRIBE on the topic"
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		needs = "READ on the group"
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		needs = "WRITE on the transactional ID"
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		needs = "this operation on the cluster"
	default:
		return ""
	}
	return fmt.Sprintf("look at the ACLs: %s needs %s", a.principal(), needs)
}

func isAuthorizationError(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed) ||
		errors.Is(err, kerr.TransactionalIDAuthorizationFailed) || errors.Is(err, kerr.ClusterAuthorizationFailed)
}

func (a *App) saslAdvice(err error) string {
	switch {
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return fmt.Sprintf("look at the user name and password of %s; the brokers may know it for another mechanism than %s only", a.principal(), a.Config.Mechanism)
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return fmt.Sprintf("look at sasl.mechanism: the brokers do not offer %s at this port", a.Config.Mechanism)
	case errors.Is(err, kerr.IllegalSaslState):
		return fmt.Sprintf("look at the port and security.protocol: this port takes no login, and %s asks for one", a.Config.Protocol)
	case a.closedDuringSASL(err):
		return fmt.Sprintf("look at the user name and password of %s, sasl.mechanism (%s) and security.protocol (%s)", a.principal(), a.Config.Mechanism, a.Config.Protocol)
	}
	return ""
}

// closedDuringSASL reports whether the broker closed the connection during SASL
// authentication. kgo reports an earlier disconnect as ErrFirstReadEOF.
func (a *App) closedDuringSASL(err error) bool {
	_, beforeSASL := errors.AsType[*kgo.ErrFirstReadEOF](err)
	return a.Config.SASL() && errors.Is(err, io.EOF) && !beforeSASL
}

func (a *App) tlsAdvice(err error) string {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		if a.Config.Authorities != "" {
			return "look at " + a.Config.Authorities + ": the brokers' certificates come from another authority"
		}
		return "the system's authorities count; give the cluster's own with ssl.ca.location"
	}
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return "use a host name that is in the brokers' certificates; ssl.endpoint.identification.algorithm=none checks everything else only"
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return "look at the dates of the brokers' certificates, and at this machine's clock"
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return "look at the port and security.protocol: what answers there does not speak TLS"
	}
	return a.alertAdvice(tlsAlert(err))
}

// alertAdvice returns a hint for the TLS alert with which a broker rejected the
// handshake.
func (a *App) alertAdvice(alert string) string {
	switch {
	case alert == "":
		return ""
	case strings.Contains(alert, "protocol version"):
		return "look at ssl.enabled.protocols: the brokers want another version of TLS"
	case a.Config.ClientCertificate:
		return "look at the client's certificate: the brokers do not accept it"
	}
	return "the brokers may want a client certificate: give ssl.keystore.location, or ssl.certificate.location and ssl.key.location"
}

// tlsAlert returns the text of the broker's TLS alert, or "" if err is not an
// alert. crypto/tls does not export the alert type.
func tlsAlert(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return op.Err.Error()
	}
	return ""
}

// networkAdvice returns a hint for DNS failures, refused or closed connections,
// and timeouts.
func (a *App) networkAdvice(err error) string {
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		if seeds, _ := a.Seeds(); !slices.ContainsFunc(seeds, func(s string) bool { return strings.HasPrefix(s+":", dns.Name+":") }) {
			return "a broker names itself so (advertised.listeners); that name has to be known here"
		}
		return "look at the host name of the broker"
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "look at host and port: nothing listens there"
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), strings.Contains(err.Error(), "appear to be a tls alert"):
		return a.disconnectAdvice(err)
	case isTimeout(err) && a.connState.responded.Load() && !isDialError(err):
		return "look at the brokers and their logs: the cluster answered at first"
	case isTimeout(err) && a.connState.wasConnected(err):
		return "look at the port and security.protocol, and at the broker: it takes connections, and answers nothing"
	case isTimeout(err) && a.Config.TLS():
		return "look at host and port: a firewall may be in between, or the port does not speak TLS"
	case isTimeout(err):
		return "look at host and port: a firewall may be in between"
	}
	return ""
}

func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// disconnectAdvice returns a hint for a broker that closes new connections,
// which usually indicates the wrong security.protocol.
func (a *App) disconnectAdvice(err error) string {
	prefix := "look at the port and security.protocol: "
	switch {
	case a.Config.TLS() && strings.Contains(err.Error(), "dial"): // kgo treats the TLS handshake as part of dialing
		return prefix + "it may not speak TLS, and " + a.Config.Protocol + " wants it"
	case a.Config.TLS() && !a.Config.SASL():
		return prefix + "it may want a login (SASL_SSL) or a client certificate"
	case a.Config.TLS():
		return prefix + "it may want a client certificate"
	case a.Config.SASL():
		return prefix + "it may want TLS (SASL_SSL)"
	}
	return prefix + "it may want TLS or a login (SSL, SASL_SSL or SASL_PLAINTEXT)"
}

// IsSASLError reports whether a broker rejected SASL authentication.
func IsSASLError(err error) bool {
	return errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, kerr.UnsupportedSaslMechanism) || errors.Is(err, kerr.IllegalSaslState)
}

// IsTLSError reports whether either side rejected the TLS handshake, or the
// server does not use TLS.
func IsTLSError(err error) bool {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return true
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return true
	}
	return tlsAlert(err) != ""
}

// connState is a kgo hook that records how far connections got, so that timeout
// advice can distinguish a firewall from an unresponsive broker.
type connState struct {
	accepted  atomic.Bool // a connection was established, including any TLS handshake
	responded atomic.Bool // a broker sent a response
}

// OnBrokerWrite implements [kgo.HookBrokerWrite]. The connect hook is unsuitable
// because it fires only after the first response arrives or times out.
func (s *connState) OnBrokerWrite(_ kgo.BrokerMetadata, _ int16, _ int, _, _ time.Duration, err error) {
	if err == nil {
		s.accepted.Store(true)
	}
}

// wasConnected reports whether err occurred on an established connection.
func (s *connState) wasConnected(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op != "dial" {
		return true
	}
	return s.accepted.Load() && !isDialError(err)
}

func isDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// isOtherProtocol reports whether kgo received bytes that are neither a Kafka
// response nor a TLS alert. It matches the message because kgo exports no error
// for this case.
func isOtherProtocol(err error) bool {
	text := err.Error()
	return strings.Contains(text, "invalid large response size") && !strings.Contains(text, "tls alert")
}
