package cli

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/clientconf"
	"example.com/readcommitted/internal/broker"
)

// ConnectError wraps a connection failure with the stage that failed: SASL, TLS,
// protocol or network.
func (a *App) ConnectError(seeds []string, err error) error {
	at := strings.Join(seeds, ",")
	switch {
	case IsSASLError(err), a.closedDuringSASL(err):
		return fmt.Errorf("SASL authentication failed at %s: %w", at, err)
	case broker.IsTLS(err):
		return fmt.Errorf("TLS connection to %s failed: %w", at, err)
	case broker.IsOtherProtocol(err):
		return NotKafkaError(seeds, err)
	}
	return fmt.Errorf("cannot reach a broker at %s: %w", at, NameTimeout(err))
}

// NotKafkaError wraps the error from a server that does not speak the Kafka
// protocol.
func NotKafkaError(seeds []string, err error) error {
	return &HintError{
		Err:  fmt.Errorf("non-Kafka response from %s: %w", strings.Join(seeds, ","), err),
		Hint: "check the port and security.protocol: the server uses TLS or is not a Kafka broker",
	}
}

// advice returns a troubleshooting hint for err, or "" if there is none.
func (a *App) advice(err error) string {
	for _, advise := range []func(error) string{a.aclAdvice, a.saslAdvice, a.tlsAdvice, coordinatorAdvice, a.advertisedAdvice, a.networkAdvice} {
		if text := advise(err); text != "" {
			return text
		}
	}
	return ""
}

// NoCoordinatorHint explains COORDINATOR_NOT_AVAILABLE. Kafka sends nothing else while it cannot create a coordinator's topic.
const NoCoordinatorHint = "there is no coordinator: a likely cause is a cluster with fewer brokers than offsets.topic.replication.factor " +
	"or transaction.state.log.replication.factor, which are 3 by default"

func coordinatorAdvice(err error) string {
	if errors.Is(err, kerr.CoordinatorNotAvailable) {
		return NoCoordinatorHint
	}
	return ""
}

// WarnNoCoordinator prints [NoCoordinatorHint] once, if it explains err. It is for errors that do not reach [App.Exit].
func (a *App) WarnNoCoordinator(err error) {
	if hint := coordinatorAdvice(err); hint != "" && !a.noCoordinator.Swap(true) {
		a.printHint(hint)
	}
}

// principal describes the identity that the client authenticates as.
func (a *App) principal() string {
	switch {
	case a.Config.User != "":
		return "user " + a.Config.User
	case a.Config.Mechanism == "OAUTHBEARER":
		return "the token's principal"
	case a.Config.Mechanism == "AWS_MSK_IAM":
		return "the IAM identity"
	case a.Config.ClientCertificate:
		return "the client certificate's principal"
	}
	return "the anonymous user"
}

func (a *App) aclAdvice(err error) string {
	needs := ""
	demo := strings.HasSuffix(a.Command, " demo")
	switch {
	case strings.HasPrefix(a.Command, "rcc txn") && broker.IsAuthorization(err):
		needs = "the ACL named above"
	case strings.HasPrefix(a.Command, "rcc check") && broker.IsAuthorization(err):
		needs = "the ACLs that rcc check plan lists"
	case errors.Is(err, kerr.TopicAuthorizationFailed) && demo:
		needs = "CREATE, DESCRIBE, WRITE, READ and DELETE on topics prefixed with rcc-demo-"
	case errors.Is(err, kerr.GroupAuthorizationFailed) && demo:
		needs = "READ and DELETE on groups prefixed with rcc-demo-"
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		needs = "READ and DESCRIBE on the topic"
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		needs = "READ on the group"
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		needs = "WRITE on the transactional ID"
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		needs = "a cluster ACL for this operation"
	default:
		return ""
	}
	return fmt.Sprintf("check the ACLs: %s needs %s", a.principal(), needs)
}

func (a *App) saslAdvice(err error) string {
	if login, ok := errors.AsType[*clientconf.LoginError](err); ok {
		return login.Hint
	}
	rejected := errors.Is(err, kerr.SaslAuthenticationFailed) || a.closedDuringSASL(err)
	switch {
	case rejected && a.Config.Mechanism == "OAUTHBEARER":
		return "check the token's issuer, audience and scope, and the SASL extensions: the broker rejected the token"
	case rejected && a.Config.Mechanism == "AWS_MSK_IAM":
		return "check the AWS credentials, and that their IAM policy allows kafka-cluster:Connect"
	case rejected && a.Config.LoginHint != "":
		return fmt.Sprintf("check the password of %s: %s", a.principal(), a.Config.LoginHint)
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return fmt.Sprintf("check the username and password of %s, and that the user has credentials for %s", a.principal(), a.Config.Mechanism)
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return fmt.Sprintf("check sasl.mechanism: this listener does not enable %s", a.Config.Mechanism)
	case errors.Is(err, kerr.IllegalSaslState):
		return fmt.Sprintf("check the port and security.protocol: this listener does not use SASL, but the client is set to %s", a.Config.Protocol)
	case a.closedDuringSASL(err):
		return fmt.Sprintf("check the username and password of %s, sasl.mechanism (%s) and security.protocol (%s)", a.principal(), a.Config.Mechanism, a.Config.Protocol)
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
	if chain, ok := errors.AsType[*clientconf.ChainError](err); ok {
		return chain.Hint
	}
	if broker.IsUnparsableCertificate(err) {
		return "the broker sent a certificate that rcc cannot parse: remove it from the broker's key store, or reissue it with an RSA, NIST curve or Ed25519 key"
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		if a.Config.CAProperty != "" {
			return "check " + a.Config.CAProperty + ": the broker's certificate is signed by a different CA"
		}
		return "the broker's CA is not in the system trust store; set ssl.ca.location"
	}
	if _, ok := errors.AsType[*clientconf.HostnameError](err); ok {
		return "use a hostname from the broker's certificate in -b and advertised.listeners, or disable hostname verification with ssl.endpoint.identification.algorithm=none"
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return "check the validity period of the broker's certificate, and this machine's clock"
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return "check the port and security.protocol: the server does not use TLS"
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
		return "check ssl.enabled.protocols: the broker requires a different TLS version"
	case strings.Contains(alert, "handshake failure") && a.Config.CipherSuites:
		return "check ssl.cipher.suites and the client certificate: the broker may support none of the suites"
	case a.Config.SkippedClientEntry != "":
		return "check the client certificate: the broker may require the skipped " + a.Config.SkippedClientEntry
	case a.Config.ClientCertificate:
		return "check the client certificate: the broker rejected it"
	}
	return "the broker may require a client certificate: set ssl.keystore.location, or ssl.certificate.location and ssl.key.location"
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
			return "check advertised.listeners: a broker advertises a hostname that this machine cannot resolve"
		}
		return "check the broker's hostname"
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "check the host and port: nothing is listening there"
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), broker.IsPlaintextToTLS(err):
		return a.disconnectAdvice(err)
	case IsTimeout(err) && a.connState.responded.Load() && !isDialError(err):
		return "check the broker logs: the cluster stopped responding"
	case IsTimeout(err) && a.connState.wasConnected(err):
		return "check the port, security.protocol and the broker: it accepts connections but does not respond"
	case IsTimeout(err) && a.Config.TLS():
		return "check the host and port: a firewall may be blocking the connection, or the listener may not use TLS"
	case IsTimeout(err):
		return "check the host and port: a firewall may be blocking the connection"
	}
	return ""
}

// disconnectAdvice returns a hint for a broker that closes new connections,
// which usually indicates the wrong security.protocol.
func (a *App) disconnectAdvice(err error) string {
	prefix := "check the port and security.protocol: "
	switch {
	case a.Config.TLS() && broker.IsDial(err):
		return prefix + "the listener may not use TLS, which " + a.Config.Protocol + " requires"
	case a.Config.TLS() && !a.Config.SASL():
		return prefix + "the listener may require SASL (SASL_SSL) or a client certificate"
	case a.Config.TLS():
		return prefix + "the listener may require a client certificate"
	case a.Config.SASL():
		return prefix + "the listener may require TLS (SASL_SSL)"
	}
	return prefix + "the listener may require TLS or SASL (SSL, SASL_SSL or SASL_PLAINTEXT), or belong to a KRaft controller"
}

// IsSASLError reports whether a broker rejected SASL authentication, or the token
// or AWS credentials for it are unavailable.
func IsSASLError(err error) bool {
	_, noCredentials := errors.AsType[*clientconf.LoginError](err)
	return noCredentials || broker.IsSASL(err)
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
