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

// ConnectError is the error of a cluster that cannot be reached, in words that
// say how far the client came.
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

// NotKafkaError is the error of ports that speak something else.
func NotKafkaError(seeds []string, err error) error {
	return &HintError{
		Err:  fmt.Errorf("no Kafka at %s: %w", strings.Join(seeds, ","), err),
		Hint: "look at the port and security.protocol: what answers there speaks another protocol, or TLS",
	}
}

// advice says what to look at after an error, "" if nobody knows.
func (a *App) advice(err error) string {
	for _, advise := range []func(error) string{a.aclAdvice, a.saslAdvice, a.tlsAdvice, a.networkAdvice} {
		if text := advise(err); text != "" {
			return text
		}
	}
	return ""
}

// principal is whom the brokers know this client as.
func (a *App) principal() string {
	switch {
	case a.Config.User != "":
		return "user " + a.Config.User
	case a.Config.ClientCertificate:
		return "the user of the client's certificate"
	}
	return "the anonymous user"
}

// aclAdvice is about rights that are missing.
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

// isAuthorizationError reports whether an error says that a right is missing.
func isAuthorizationError(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed) ||
		errors.Is(err, kerr.TransactionalIDAuthorizationFailed) || errors.Is(err, kerr.ClusterAuthorizationFailed)
}

// saslAdvice is about SASL.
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

// closedDuringSASL reports whether a broker hung up while the client logged in. Before
// that kgo has an error of its own for it.
func (a *App) closedDuringSASL(err error) bool {
	_, beforeSASL := errors.AsType[*kgo.ErrFirstReadEOF](err)
	return a.Config.SASL() && errors.Is(err, io.EOF) && !beforeSASL
}

// tlsAdvice is about TLS.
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

// alertAdvice is about what a broker says that refuses a TLS connection.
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

// tlsAlert is the text of an alert that a broker sent, "" if there is none. The
// alert's type is not exported.
func tlsAlert(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return op.Err.Error()
	}
	return ""
}

// networkAdvice is about addresses, ports, and ports that speak something else.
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

// isTimeout reports whether an error says that time was over.
func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// disconnectAdvice is about brokers that hang up on a client at once.
func (a *App) disconnectAdvice(err error) string {
	prefix := "look at the port and security.protocol: "
	switch {
	case a.Config.TLS() && strings.Contains(err.Error(), "dial"): // kgo's word for all that comes before TLS stands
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

// IsSASLError reports whether a broker refused to log the client in.
func IsSASLError(err error) bool {
	return errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, kerr.UnsupportedSaslMechanism) || errors.Is(err, kerr.IllegalSaslState)
}

// IsTLSError reports whether one side did not accept the other's certificate, or TLS
// at all.
func IsTLSError(err error) bool {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return true
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return true
	}
	return tlsAlert(err) != ""
}

// connState is what is known of the ports that were dialed: a port that took a
// connection is behind no firewall. It is a hook of kgo's clients.
type connState struct {
	accepted  atomic.Bool // one took a connection, TLS included
	responded atomic.Bool // a broker answered
}

// OnBrokerWrite implements [kgo.HookBrokerWrite]. The hook for connections comes too
// late: once the first answer is there, or is waited for no longer.
func (s *connState) OnBrokerWrite(_ kgo.BrokerMetadata, _ int16, _ int, _, _ time.Duration, err error) {
	if err == nil {
		s.accepted.Store(true)
	}
}

// wasConnected reports whether a port took the connection on which an error came.
func (s *connState) wasConnected(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op != "dial" {
		return true
	}
	return s.accepted.Load() && !isDialError(err)
}

// isDialError reports whether an error came before there was a connection.
func isDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// isOtherProtocol reports whether what kgo could not read is no frame of Kafka's, nor of
// TLS. kgo exports no error for it.
func isOtherProtocol(err error) bool {
	text := err.Error()
	return strings.Contains(text, "invalid large response size") && !strings.Contains(text, "tls alert")
}
