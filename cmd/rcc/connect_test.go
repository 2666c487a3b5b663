package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/tlstest"
)

// secret is the test password. It must never appear in the output.
const secret = "hunter2-secret"

type countingListener struct {
	net.Listener
	n *atomic.Int64
}

func (c countingListener) Accept() (net.Conn, error) {
	conn, err := c.Listener.Accept()
	if err == nil {
		c.n.Add(1)
	}
	return conn, err
}

// testServer is a local server and the number of connections that it has
// accepted.
type testServer struct {
	address string
	conns   atomic.Int64
	cluster *kfake.Cluster
}

// fakeBroker starts a kfake broker with the topic orders.
func fakeBroker(t *testing.T, opts ...kfake.Opt) *testServer {
	t.Helper()
	p := &testServer{}
	listen := func(network, address string) (net.Listener, error) {
		l, err := net.Listen(network, address)
		return countingListener{l, &p.conns}, err
	}
	opts = append([]kfake.Opt{kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"), kfake.ListenFn(listen)}, opts...)
	cluster, err := kfake.NewCluster(opts...)
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	p.cluster = cluster
	p.address = cluster.ListenAddrs()[0]
	return p
}

// rawServer starts a TCP server that passes each connection to serve.
func rawServer(t *testing.T, serve func(net.Conn)) *testServer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	p := &testServer{address: l.Addr().String()}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			p.conns.Add(1)
			t.Cleanup(func() { _ = conn.Close() })
			serve(conn)
		}
	}()
	return p
}

// saslErrorBroker starts a broker that rejects a SASL request with an error
// code, as Kafka does.
func saslErrorBroker(t *testing.T, key kmsg.Key, code *kerr.Error) *testServer {
	p := fakeBroker(t, kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "alice", "other"))
	p.cluster.ControlKey(int16(key), func(req kmsg.Request) (kmsg.Response, error, bool) {
		p.cluster.KeepControl()
		resp := req.ResponseKind()
		switch resp := resp.(type) {
		case *kmsg.SASLAuthenticateResponse:
			resp.ErrorCode = code.Code
			resp.ErrorMessage = kmsg.StringPtr("invalid credentials")
		case *kmsg.SASLHandshakeResponse:
			resp.ErrorCode = code.Code
			resp.SupportedMechanisms = []string{"SCRAM-SHA-512"}
		}
		return resp, nil, true
	})
	return p
}

func properties(pairs ...string) []string {
	var args []string
	for _, pair := range pairs {
		args = append(args, "-X", pair)
	}
	return args
}

var scramLogin = []string{"security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256", "sasl.username=alice", "sasl.password=" + secret}

// Each connection failure prints one error line and one hint, and exits with 1
// after at most two connections.
func TestConnectionErrors(t *testing.T) {
	ca, unknown := tlstest.NewAuthority(t, "ca"), tlstest.NewAuthority(t, "unknown")
	caFile, _ := ca.Write(t)
	unknownFile, _ := unknown.Write(t)
	clientFile, clientKey := ca.Issue(t, "client").Write(t)
	untrustedFile, untrustedKey := unknown.Issue(t, "client").Write(t)
	server := func(c *tlstest.Certificate, max uint16, mutual bool) kfake.Opt {
		config := &tls.Config{Certificates: []tls.Certificate{c.Certificate}, MaxVersion: max}
		if mutual {
			config.ClientCAs = ca.Pool()
			config.ClientAuth = tls.RequireAndVerifyClientCert
		}
		return kfake.TLS(config)
	}
	broker := ca.Issue(t, "broker", "127.0.0.1")
	withTLS := []string{"security.protocol=SSL", "ssl.ca.location=" + caFile}
	sasl := kfake.EnableSASL()

	for _, tt := range []struct {
		name       string
		port       *testServer
		properties []string
		want       string // pattern of the error line
		advice     string
	}{
		{
			"wrong password", saslErrorBroker(t, kmsg.SASLAuthenticate, kerr.SaslAuthenticationFailed), scramLogin,
			`SASL authentication failed at ADDR: SASL_AUTHENTICATION_FAILED: .*`,
			`check the username and password of user alice, and that the user has credentials for SCRAM-SHA-256`,
		},
		{
			"wrong password, connection closed", fakeBroker(t, sasl, kfake.Superuser("SCRAM-SHA-256", "alice", "other")), scramLogin,
			`SASL authentication failed at ADDR: EOF`,
			`check the username and password of user alice, sasl.mechanism \(SCRAM-SHA-256\) and security.protocol \(SASL_PLAINTEXT\)`,
		},
		{
			"unsupported mechanism", saslErrorBroker(t, kmsg.SASLHandshake, kerr.UnsupportedSaslMechanism), scramLogin,
			`SASL authentication failed at ADDR: UNSUPPORTED_SASL_MECHANISM: .*`,
			`check sasl.mechanism: this listener does not enable SCRAM-SHA-256`,
		},
		{
			"SASL to a plaintext listener", saslErrorBroker(t, kmsg.SASLHandshake, kerr.IllegalSaslState), scramLogin,
			`SASL authentication failed at ADDR: ILLEGAL_SASL_STATE: .*`,
			`check the port and security.protocol: this listener does not use SASL, but the client is set to SASL_PLAINTEXT`,
		},
		{
			"plaintext to a SASL listener", fakeBroker(t, sasl), nil,
			`cannot reach a broker at ADDR: broker closed the connection immediately .*`,
			`check the port and security.protocol: the listener may require TLS or SASL \(SSL, SASL_SSL or SASL_PLAINTEXT\), or belong to a KRaft controller`,
		},
		{
			"unknown authority", fakeBroker(t, server(broker, 0, false)),
			[]string{"security.protocol=SSL", "ssl.ca.location=" + unknownFile},
			`TLS connection to ADDR failed: .* certificate signed by unknown authority.*`,
			`check ssl.ca.location: the broker's certificate is signed by a different CA`,
		},
		{
			"system trust store", fakeBroker(t, server(broker, 0, false)),
			[]string{"security.protocol=SSL"},
			`TLS connection to ADDR failed: .* certificate signed by unknown authority.*`,
			"the broker's CA is not in the system trust store; set ssl.ca.location",
		},
		{
			"hostname mismatch", fakeBroker(t, server(ca.Issue(t, "broker", "kafka.example"), 0, false)), withTLS,
			`TLS connection to ADDR failed: .*127.0.0.1.*`,
			"use a hostname from the broker's certificate in -b and advertised.listeners, or disable hostname verification with ssl.endpoint.identification.algorithm=none",
		},
		{
			"expired", fakeBroker(t, server(ca.IssueExpired(t, "broker", "127.0.0.1"), 0, false)), withTLS,
			`TLS connection to ADDR failed: .*expired.*`,
			"check the validity period of the broker's certificate, and this machine's clock",
		},
		{
			"no client certificate", fakeBroker(t, server(broker, 0, true)), withTLS,
			`TLS connection to ADDR failed: remote error: tls: certificate required`,
			"the broker may require a client certificate: set ssl.keystore.location, or ssl.certificate.location and ssl.key.location",
		},
		{
			"no client certificate in TLS 1.2", fakeBroker(t, server(broker, tls.VersionTLS12, true)), withTLS,
			`TLS connection to ADDR failed: .*remote error: tls: .*`,
			"the broker may require a client certificate: set ssl.keystore.location, or ssl.certificate.location and ssl.key.location",
		},
		{
			"untrusted client certificate", fakeBroker(t, server(broker, tls.VersionTLS12, true)), append(withTLS, "ssl.certificate.location="+untrustedFile, "ssl.key.location="+untrustedKey),
			`TLS connection to ADDR failed: .*remote error: tls: .*`,
			"check the client certificate: the broker rejected it",
		},
		{
			"TLS version mismatch", fakeBroker(t, server(broker, tls.VersionTLS12, false)), append(withTLS, "ssl.enabled.protocols=TLSv1.3"),
			`TLS connection to ADDR failed: .*protocol version.*`,
			"check ssl.enabled.protocols: the broker requires a different TLS version",
		},
		{
			"plaintext to a TLS listener", fakeBroker(t, server(broker, 0, false)), nil,
			`cannot reach a broker at ADDR: broker closed the connection immediately .*`,
			`check the port and security.protocol: the listener may require TLS or SASL \(SSL, SASL_SSL or SASL_PLAINTEXT\), or belong to a KRaft controller`,
		},
		{
			"SASL_PLAINTEXT to a TLS listener", fakeBroker(t, server(broker, 0, false)), scramLogin,
			`cannot reach a broker at ADDR: broker closed the connection immediately .*`,
			`check the port and security.protocol: the listener may require TLS \(SASL_SSL\)`,
		},
		{
			"SSL to a SASL_SSL listener", fakeBroker(t, server(broker, 0, false), sasl), withTLS,
			`cannot reach a broker at ADDR: broker closed the connection immediately .*`,
			`check the port and security.protocol: the listener may require SASL \(SASL_SSL\) or a client certificate`,
		},
		{
			"plaintext to a TLS listener that sends an alert", rawServer(t, func(c net.Conn) {
				_, _ = c.Read(make([]byte, 64))
				_, _ = c.Write([]byte{21, 3, 3, 0, 2, 2, 80})
			}), nil,
			`cannot reach a broker at ADDR: .*tls alert record.*`,
			`check the port and security.protocol: the listener may require TLS or SASL \(SSL, SASL_SSL or SASL_PLAINTEXT\), or belong to a KRaft controller`,
		},
		{
			"TLS to a plaintext listener", rawServer(t, func(c net.Conn) {
				_, _ = c.Read(make([]byte, 4)) // Kafka parses these bytes as an oversized request and disconnects
				_ = c.Close()
			}), withTLS,
			`cannot reach a broker at ADDR: .*`,
			`check the port and security.protocol: the listener may not use TLS, which SSL requires`,
		},
		{
			"TLS to a server that disconnects", rawServer(t, func(c net.Conn) {
				_, _ = c.Read(make([]byte, 4096))
				_ = c.Close()
			}), withTLS,
			`cannot reach a broker at ADDR: .*`,
			`check the port and security.protocol: the listener may not use TLS, which SSL requires`,
		},
		{
			"TLS to an HTTP server", rawServer(t, func(c net.Conn) {
				_, _ = c.Read(make([]byte, 1024))
				_, _ = c.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
			}), withTLS,
			`TLS connection to ADDR failed: .*first record does not look like a TLS handshake`,
			"check the port and security.protocol: the server does not use TLS",
		},
		{
			"no response", rawServer(t, func(net.Conn) {}),
			[]string{"socket.connection.setup.timeout.ms=300"},
			`cannot reach a broker at ADDR: timed out: .*`,
			"check the port, security.protocol and the broker: it accepts connections but does not respond; a request timed out; .* -X request.timeout.ms=60000",
		},
		{
			"HTTP", rawServer(t, func(c net.Conn) {
				_, _ = c.Read(make([]byte, 1024))
				_, _ = c.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
			}), nil,
			`non-Kafka response from ADDR: .*response size.*`,
			"check the port and security.protocol: the server uses TLS or is not a Kafka broker",
		},
		{
			"no response to the TLS handshake", rawServer(t, func(net.Conn) {}), append(withTLS, "socket.connection.setup.timeout.ms=300"),
			`cannot reach a broker at ADDR: timed out: .*`,
			"check the host and port: a firewall may be blocking the connection, or the listener may not use TLS",
		},
		{
			"connection refused", &testServer{address: "127.0.0.1:1"}, nil,
			`cannot reach a broker at ADDR: .*connection refused`,
			"check the host and port: nothing is listening there",
		},
		{
			"valid client certificate", fakeBroker(t, server(broker, 0, true)), append(withTLS, "ssl.certificate.location="+clientFile, "ssl.key.location="+clientKey),
			``, ``,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			args := append([]string{"consume", "orders", "-e", "hw", "-b", tt.port.address}, properties(tt.properties...)...)
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			var out, errs bytes.Buffer
			code := run(ctx, args, nil, &out, &errs)
			require.NotContains(t, out.String()+errs.String(), secret)
			if tt.want == "" {
				require.Equal(t, cli.ExitOK, code, &errs)
				return
			}
			require.Equal(t, cli.ExitError, code, &errs)
			lines := strings.Split(strings.TrimSuffix(errs.String(), "\n"), "\n")
			require.Len(t, lines, 2, &errs)
			want := strings.ReplaceAll(tt.want, "ADDR", regexp.QuoteMeta(tt.port.address))
			require.Regexp(t, "^rcc: error: "+want+"$", lines[0])
			require.Regexp(t, "^rcc: "+tt.advice+"$", lines[1])
			maxConns := int64(2)
			if strings.HasSuffix(tt.name, "to a TLS listener") { // one for each version of ApiVersions, and none with a login
				maxConns = 4
			}
			require.LessOrEqual(t, tt.port.conns.Load(), maxConns, "connections")
			t.Logf("%d connections\n%s", tt.port.conns.Load(), &errs)
		})
	}
}
