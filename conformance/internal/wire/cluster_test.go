package wire_test

import (
	"context"
	"crypto/tls"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/conformance/internal/wire"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// clientFromKgo returns a client configured from kgo options.
func clientFromKgo(t testing.TB, opts ...kgo.Opt) *wire.Client {
	t.Helper()
	config, err := wire.FromKgo(opts...)
	require.NoError(t, err)
	return client(t, config)
}

func TestConnectToCluster(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		cl := clientFromKgo(t, kgo.SeedBrokers(c.Addrs()...), kgo.ClientID("wire-test"))
		e := cl.Do(t.Context(), wire.Bootstrap, "a", metadataRequest())
		require.NoError(t, e.Err)
		resp := e.Response.(*kmsg.MetadataResponse)
		require.NotEmpty(t, resp.Brokers)
		cl.UpdateBrokers(resp)
		require.NoError(t, cl.Do(t.Context(), resp.Brokers[0].NodeID, "a", metadataRequest()).Err)
	})
}

// unsupportedMechanism is a SASL mechanism that no broker supports.
type unsupportedMechanism struct{}

func (unsupportedMechanism) Name() string { return "SCRAM-MD5" }
func (unsupportedMechanism) Authenticate(context.Context, string) (sasl.Session, []byte, error) {
	panic("the handshake should have failed")
}

func TestConnectToSecuredCluster(t *testing.T) {
	c := kafkatest.Secured(t, kafkatest.Config{})
	certs, user := c.Certificates, c.User(t)
	plainAuth, wrong := plain.Auth{User: kafkatest.PlainUser, Pass: kafkatest.PlainPassword}.AsMechanism(), user
	wrong.Password += "x"
	trusted := kafkatest.ClientTLS(certs.CA)
	for _, tc := range []struct {
		name     string
		listener kafkatest.Listener
		tls      *tls.Config
		sasl     []sasl.Mechanism
		want     error
	}{
		{"TLS", kafkatest.TLS, trusted, nil, nil},
		{"TLS with an unknown CA", kafkatest.TLS, kafkatest.ClientTLS(certs.UnknownCA), nil, wire.ErrUnreachable},
		{"TLS to a plaintext listener", kafkatest.SASL, trusted, nil, wire.ErrUnreachable},
		{"mutual TLS", kafkatest.MutualTLS, kafkatest.ClientTLS(certs.CA, certs.Client), nil, nil},
		{"PLAIN", kafkatest.SASL, nil, []sasl.Mechanism{plainAuth}, nil},
		{"PLAIN over TLS", kafkatest.SASLOverTLS, trusted, []sasl.Mechanism{plainAuth}, nil},
		{"SCRAM-SHA-256 over TLS", kafkatest.SASLOverTLS, trusted, []sasl.Mechanism{user.SHA256()}, nil},
		{"SCRAM-SHA-512", kafkatest.SASL, nil, []sasl.Mechanism{user.SHA512()}, nil},
		{"fallback to the second mechanism", kafkatest.SASL, nil, []sasl.Mechanism{unsupportedMechanism{}, user.SHA512()}, nil},
		{"unsupported mechanism", kafkatest.SASL, nil, []sasl.Mechanism{unsupportedMechanism{}}, kerr.UnsupportedSaslMechanism},
		{"wrong password", kafkatest.SASLOverTLS, trusted, []sasl.Mechanism{wrong.SHA512()}, wire.ErrAuthentication},
	} {
		t.Run(tc.name, func(t *testing.T) {
			opts := []kgo.Opt{kgo.SeedBrokers(c.ListenerAddrs(tc.listener)...), kgo.SASL(tc.sasl...)}
			if tc.tls != nil {
				opts = append(opts, kgo.DialTLSConfig(tc.tls))
			}
			e := clientFromKgo(t, opts...).Do(t.Context(), wire.Bootstrap, "a", metadataRequest())
			if tc.want != nil {
				require.ErrorIs(t, e.Err, tc.want)
				return
			}
			require.NoError(t, e.Err)
		})
	}
	t.Run("no credentials on a SASL listener", func(t *testing.T) {
		e := clientFromKgo(t, kgo.SeedBrokers(c.ListenerAddrs(kafkatest.SASL)...)).Do(t.Context(), wire.Bootstrap, "a", metadataRequest())
		require.Error(t, e.Err)
	})
}

func TestReconnectBeforeSASLSessionExpires(t *testing.T) {
	c := kafkatest.Secured(t, kafkatest.Config{})
	cl := clientFromKgo(t, kgo.SeedBrokers(c.ListenerAddrs(kafkatest.Expiring)...), kgo.SASL(c.User(t).SHA512()))
	conns := map[uint64]bool{}
	for begin := time.Now(); time.Since(begin) < 3*kafkatest.SessionLifetime; time.Sleep(50 * time.Millisecond) {
		e := cl.Do(t.Context(), wire.Bootstrap, "a", metadataRequest())
		require.NoError(t, e.Err)
		conns[e.Conn] = true
	}
	require.Greater(t, len(conns), 2)
}

func TestSeedOfKgoMayBeAList(t *testing.T) {
	config, err := wire.FromKgo(kgo.SeedBrokers("a:1, b,", "[::1]"))
	require.NoError(t, err)
	require.Equal(t, []string{"a:1", "b:9092", "[::1]:9092"}, config.Seeds)
}
