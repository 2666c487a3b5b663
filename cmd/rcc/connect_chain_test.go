package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/tlstest"
)

func certificatePEM(t *testing.T, c *tlstest.Certificate) string {
	t.Helper()
	text, _ := c.PEM(t)
	return text
}

// consumeOverTLS runs rcc against a broker with the configuration, and returns the
// exit code and the last line of stderr.
func consumeOverTLS(t *testing.T, broker *tls.Config, settings ...string) (code int, lastLine string) {
	t.Helper()
	args := []string{"consume", "orders", "-q", "-e", "hw", "-b", "SSL://" + fakeBroker(t, kfake.TLS(broker)).address}
	var stdout, stderr bytes.Buffer
	code = run(t.Context(), append(args, properties(settings...)...), nil, &stdout, &stderr)
	lines := strings.Split(strings.TrimSpace(stderr.String()), "\n")
	return code, lines[len(lines)-1]
}

func TestHintNamesTheFaultInACertificateChain(t *testing.T) {
	expired := func(c *x509.Certificate) {
		c.NotBefore = time.Unix(0, 0)
		c.NotAfter = time.Unix(86400, 0)
	}
	future := func(c *x509.Certificate) {
		c.NotBefore = time.Unix(1<<33, 0)
		c.NotAfter = time.Unix(1<<34, 0)
	}
	sha1 := func(c *x509.Certificate) { c.SignatureAlgorithm = x509.ECDSAWithSHA1 }
	notCA := func(c *x509.Certificate) { c.IsCA = false }
	root := tlstest.NewAuthority(t, "root")
	intermediate := tlstest.NewAuthority(t, "intermediate").Reissue(t, root, func(*x509.Certificate) {})
	leaf := intermediate.Issue(t, "broker", "127.0.0.1")
	other := tlstest.NewAuthority(t, "other")
	trusted := certificatePEM(t, root)
	changedRoot := func(change func(*x509.Certificate)) string { return certificatePEM(t, root.Reissue(t, nil, change)) }
	chain := func(certificates ...*tlstest.Certificate) (der [][]byte) {
		for _, c := range certificates {
			der = append(der, c.Leaf.Raw)
		}
		return der
	}
	valid := chain(leaf, intermediate)
	unparsable, _ := pem.Decode([]byte(other.Unparsable()))
	// The object identifier of an EC key becomes an unknown one.
	unknownKeyType := bytes.Replace(root.Leaf.Raw, []byte("\xce\x3d\x02\x01"), []byte("\xce\x3d\x02\x7f"), 1)

	for _, tt := range []struct {
		name  string
		trust string
		sent  [][]byte
		code  int
		want  string
	}{
		{"unrelated entry", other.Unparsable() + trusted, valid, cli.ExitOK, `warning: skipped certificate 1 of ssl.ca.pem ("CN=other")`},
		{"SHA-1 root", changedRoot(sha1), valid, cli.ExitOK, ""},
		{"expired root beside its renewal", changedRoot(expired) + trusted, valid, cli.ExitOK, ""},
		{"expired root", changedRoot(expired), valid, cli.ExitError, `"CN=root" in the trust store expired on 1970-01-02`},
		{"expired root, renewal sent", changedRoot(expired), chain(leaf, intermediate, root), cli.ExitError, `"CN=root" in the trust store expired on 1970-01-02`},
		{"future root", changedRoot(future), valid, cli.ExitError, `"CN=root" in the trust store is not valid until 2242-`},
		{"expired intermediate", trusted, chain(leaf, intermediate.Reissue(t, root, expired)), cli.ExitError, `"CN=intermediate" that the server sent expired on`},
		{"future intermediate", trusted, chain(leaf, intermediate.Reissue(t, root, future)), cli.ExitError, `"CN=intermediate" that the server sent is not valid until`},
		{"SHA-1 leaf", trusted, chain(leaf.Reissue(t, intermediate, sha1), intermediate), cli.ExitError, `"CN=broker" is signed with ECDSA-SHA1`},
		{"SHA-1 intermediate", trusted, chain(leaf, intermediate.Reissue(t, root, sha1), root), cli.ExitError, `"CN=intermediate" is signed with ECDSA-SHA1`},
		{"untrusted SHA-1 root", certificatePEM(t, other), chain(leaf, intermediate, root.Reissue(t, nil, sha1)), cli.ExitError, "signed by a different CA"},
		{"root is no CA", changedRoot(notCA), valid, cli.ExitError, `"CN=root" may not sign certificates`},
		{
			"root with an unknown key type", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: unknownKeyType})), valid,
			cli.ExitError, `"CN=intermediate" is signed with an unsupported algorithm`,
		},
		{"skipped root", root.Unparsable() + certificatePEM(t, other), valid, cli.ExitError, `but was skipped: certificate 1 of ssl.ca.pem ("CN=root")`},
		{"corrupt entry", trusted[:200] + "\n" + certificatePEM(t, other), valid, cli.ExitError, "unless it is the skipped certificate 1 of ssl.ca.pem"},
		{"another root is skipped", other.Unparsable() + certificatePEM(t, other), valid, cli.ExitError, "signed by a different CA"},
		{"unparsable certificate sent", trusted, append(chain(leaf, intermediate), unparsable.Bytes), cli.ExitError, "the broker sent a certificate that rcc cannot parse"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			broker := &tls.Config{Certificates: []tls.Certificate{{Certificate: tt.sent, PrivateKey: leaf.PrivateKey}}}
			code, line := consumeOverTLS(t, broker, "ssl.ca.pem="+tt.trust)
			require.Equal(t, tt.code, code, line)
			require.Contains(t, line, tt.want)
		})
	}
}

func TestHintNamesASkippedIssuerOfTheClientCertificate(t *testing.T) {
	root := tlstest.NewAuthority(t, "root")
	intermediate := tlstest.NewAuthority(t, "intermediate").Reissue(t, root, func(*x509.Certificate) {})
	certificate, key := intermediate.Issue(t, "client").PEM(t)
	broker := &tls.Config{
		Certificates: []tls.Certificate{root.Issue(t, "broker", "127.0.0.1").Certificate},
		ClientCAs:    root.Pool(), ClientAuth: tls.RequireAndVerifyClientCert, MaxVersion: tls.VersionTLS12,
	}
	code, line := consumeOverTLS(t, broker, "ssl.ca.pem="+certificatePEM(t, root), "ssl.certificate.pem="+certificate+intermediate.Unparsable(), "ssl.key.pem="+key)
	require.Equal(t, cli.ExitError, code, line)
	require.Contains(t, line, `may require the skipped certificate 2 of ssl.certificate.pem ("CN=intermediate")`)
}
