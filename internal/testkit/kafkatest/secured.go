package kafkatest

import (
	"crypto/tls"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/readcommitted/internal/testkit/tlstest"
)

// Listener names a listener of a [Secured] cluster.
type Listener string

// Listeners in addition to the plaintext listener at [Cluster.Addrs]. Clients of
// the plaintext and TLS listeners are the super user User:ANONYMOUS.
const (
	TLS         Listener = "TLS"          // no client authentication
	MutualTLS   Listener = "MTLS"         // requires a client certificate
	SASL        Listener = "SASL"         // PLAIN, SCRAM and OAUTHBEARER with unsigned tokens, not encrypted
	SASLOverTLS Listener = "SASLTLS"      // the same mechanisms over TLS
	Expiring    Listener = "SASLEXPIRING" // SASL with sessions that expire after [SessionLifetime]
)

// SessionLifetime is the connections.max.reauth.ms of the [Expiring] listener.
// Clients reauthenticate one second early.
const SessionLifetime = 2 * time.Second

// Credentials for SASL/PLAIN. Use [SecuredCluster.User] to create SCRAM users.
const (
	PlainUser     = "plain-user"
	PlainPassword = "plain-Secret-0"

	BackslashUser     = "slash"
	BackslashPassword = `ab\tcd`
)

var protocols = map[Listener]string{
	TLS: "SSL", MutualTLS: "SSL", SASL: "SASL_PLAINTEXT", SASLOverTLS: "SASL_SSL", Expiring: "SASL_PLAINTEXT",
}

// SecuredCluster is a real cluster with an authorizer and a listener for every
// security protocol.
type SecuredCluster struct {
	*Cluster
	Certificates *Certificates
}

// Secured returns a real cluster with TLS, SASL and ACLs. It shares brokers and
// skips tests as [Real] does. Entries in config.Settings override the security
// settings. The methods of the embedded [Cluster] connect as a super user
// through the plaintext listener.
func Secured(t testing.TB, config Config) *SecuredCluster {
	t.Helper()
	certs := certificates(t)
	settings := securitySettings(t, certs)
	maps.Copy(settings, config.Settings)
	config.Settings = settings
	config.listeners = make(map[string]string)
	for l, protocol := range protocols {
		config.listeners[string(l)] = protocol
	}
	return &SecuredCluster{Cluster: Real(t, config), Certificates: certs}
}

// ListenerAddrs returns the brokers' addresses for a listener.
func (c *SecuredCluster) ListenerAddrs(l Listener) []string {
	return c.local.ListenerAddrs(string(l))
}

// securitySettings returns the broker configs. Certificates and keys are inline,
// because shared brokers outlive a test's temporary files.
func securitySettings(t testing.TB, certs *Certificates) map[string]string {
	t.Helper()
	broker, key := certs.Broker.PEM(t)
	authority, _ := certs.CA.PEM(t)
	s := map[string]string{
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":           "User:ANONYMOUS",
		// Shorten the delay before the broker reports an authentication failure.
		"connection.failed.authentication.delay.ms": "20",

		"ssl.keystore.type":              "PEM",
		"ssl.keystore.certificate.chain": broker,
		"ssl.keystore.key":               key,
		"ssl.truststore.type":            "PEM",
		"ssl.truststore.certificates":    authority,

		MutualTLS.setting("ssl.client.auth"):             "required",
		MutualTLS.setting("ssl.principal.mapping.rules"): "RULE:^CN=([^,]+).*$/$1/,DEFAULT",
	}
	for l, protocol := range protocols {
		if strings.HasPrefix(protocol, "SASL") {
			maps.Copy(s, l.saslSettings())
		}
	}
	for _, mechanism := range []string{"plain", "scram-sha-256", "scram-sha-512", "oauthbearer"} {
		s[Expiring.setting(mechanism+".connections.max.reauth.ms")] = fmt.Sprint(SessionLifetime.Milliseconds())
	}
	return s
}

func (l Listener) saslSettings() map[string]string {
	const scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
	return map[string]string{
		l.setting("sasl.enabled.mechanisms"): "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
		l.setting("plain.sasl.jaas.config"): fmt.Sprintf(
			"org.apache.kafka.common.security.plain.PlainLoginModule required user_%s=%q user_%s=%q;",
			PlainUser, PlainPassword, BackslashUser, BackslashPassword),
		l.setting("scram-sha-256.sasl.jaas.config"): scram,
		l.setting("scram-sha-512.sasl.jaas.config"): scram,
		l.setting("oauthbearer.sasl.jaas.config"):   "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
	}
}

// setting returns the listener-specific name of a broker config.
func (l Listener) setting(name string) string {
	return "listener.name." + strings.ToLower(string(l)) + "." + name
}

// ClientName is the common name of the trusted client certificate. It maps to
// the principal "User:client".
const ClientName = "client"

// Certificates holds the TLS certificates of a [Secured] cluster. CA signs
// Broker (for 127.0.0.1 and localhost) and Client. UnknownCA, which the brokers
// do not trust, signs UnknownClient.
type Certificates struct {
	CA, Broker, Client       *tlstest.Certificate
	UnknownCA, UnknownClient *tlstest.Certificate
}

// ClientTLS returns a client configuration that trusts only ca and presents the
// given client certificates, if any.
func ClientTLS(ca *tlstest.Certificate, certs ...*tlstest.Certificate) *tls.Config {
	config := &tls.Config{RootCAs: ca.Pool(), MinVersion: tls.VersionTLS12}
	for _, s := range certs {
		config.Certificates = append(config.Certificates, s.Certificate)
	}
	return config
}

// sharedCerts caches the certificates, because tests that share brokers must use
// the same CA.
var sharedCerts struct {
	mu  sync.Mutex
	all *Certificates
}

func certificates(t testing.TB) *Certificates {
	t.Helper()
	sharedCerts.mu.Lock()
	defer sharedCerts.mu.Unlock()
	if sharedCerts.all == nil {
		ca, unknown := tlstest.NewAuthority(t, "kafkatest CA"), tlstest.NewAuthority(t, "unknown CA")
		sharedCerts.all = &Certificates{
			CA: ca, Broker: ca.Issue(t, "broker", "127.0.0.1", "localhost"), Client: ca.Issue(t, ClientName),
			UnknownCA: unknown, UnknownClient: unknown.Issue(t, ClientName),
		}
	}
	return sharedCerts.all
}
