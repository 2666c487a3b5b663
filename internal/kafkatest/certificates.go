package kafkatest

import (
	"crypto/tls"
	"sync"
	"testing"

	"example.com/readcommitted/internal/tlstest"
)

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
