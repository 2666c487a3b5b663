package clientconf

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/tlstest"
)

func TestHostnamesMatchAsInJava(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	c := clientTLS{base: &tls.Config{RootCAs: ca.Pool()}}
	for _, tt := range []struct{ commonName, alternatives, host, want string }{
		{"kafka-1", "", "kafka-1", ""},
		{"Kafka-1.Example.com", "", "kafka-1.example.COM.", ""},
		{"kafka-1", "10.0.0.1", "kafka-1", ""},
		{"*.example.com", "", "kafka-1.example.com", ""},
		{"kafka-*.example.com", "", "kafka-1.example.com", ""},
		{"other", "kafka-*.example.com", "kafka-1.example.com", ""},
		{"kafka-1", "", "kafka-2", "is for kafka-1, not kafka-2"},
		{"kafka-1", "other", "kafka-1", "is for other, not kafka-1"},
		{"10.0.0.1", "", "10.0.0.1", "would have to be a subject alternative name"},
		{"*.0.0.1", "", "10.0.0.1", "would have to be a subject alternative name"},
		{"*.example.com", "", "a.b.example.com", "not a.b.example.com"},
		{"*.example.com", "", "example.com", "not example.com"},
		{"a.*.com", "", "a.b.com", "not a.b.com"},
		{"*", "", "kafka-1", "not kafka-1"},
		{"kafka-?.example.com", "", "kafka-1.example.com", "not kafka-1"},
		{"\u212aafka-1", "", "kafka-1", "not kafka-1"}, // the Kelvin sign
		{"", "", "kafka-1", "is for no host"},
	} {
		err := c.verify([]*x509.Certificate{ca.Issue(t, tt.commonName, strings.Fields(tt.alternatives)...).Leaf}, tt.host)
		if tt.want == "" {
			require.NoError(t, err, tt)
		} else {
			require.ErrorContains(t, err, tt.want, tt)
		}
	}
}

func TestCommonNameNeedsAValidChain(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	c := clientTLS{base: &tls.Config{RootCAs: ca.Pool()}}
	untrusted := tlstest.NewAuthority(t, "ca").Issue(t, "kafka-1")
	require.ErrorContains(t, c.verify([]*x509.Certificate{untrusted.Leaf}, "kafka-1"), "unknown authority")

	intermediate := ca.Constrained(t, "example.com", "secret.example.com")
	for host, permitted := range map[string]bool{"a.example.com": true, "a.secret.example.com": false, "anexample.com": false} {
		err := c.verify([]*x509.Certificate{intermediate.Issue(t, host).Leaf, intermediate.Leaf}, host)
		require.Equal(t, permitted, err == nil, "%s: %v", host, err)
	}
}
