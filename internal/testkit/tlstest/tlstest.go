// Package tlstest generates CA, broker and client certificates for tests.
package tlstest

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Certificate is a certificate with its key.
type Certificate struct {
	tls.Certificate
	key *ecdsa.PrivateKey
}

// NewAuthority creates a self-signed CA certificate.
func NewAuthority(t testing.TB, name string) *Certificate {
	t.Helper()
	template := newTemplate(name)
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.KeyUsage = x509.KeyUsageCertSign
	return sign(t, template, nil)
}

// Constrained returns an intermediate CA that may sign only for the permitted domain,
// apart from the excluded one.
func (c *Certificate) Constrained(t testing.TB, permitted, excluded string) *Certificate {
	t.Helper()
	template := newTemplate("constrained")
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.KeyUsage = x509.KeyUsageCertSign
	template.PermittedDNSDomains = []string{permitted}
	template.ExcludedDNSDomains = []string{excluded}
	return sign(t, template, c)
}

// Reissue returns a certificate with c's key and, unless change modifies them, its
// fields. It is self-signed if issuer is nil.
func (c *Certificate) Reissue(t testing.TB, issuer *Certificate, change func(*x509.Certificate)) *Certificate {
	t.Helper()
	template := *c.Leaf
	change(&template)
	return signKey(t, &template, c.key, issuer)
}

// Unparsable returns c's certificate in PEM format, with its curve changed to one
// that crypto/x509 rejects.
func (c *Certificate) Unparsable() string {
	const p256, prime239v1 = "\x2a\x86\x48\xce\x3d\x03\x01\x07", "\x2a\x86\x48\xce\x3d\x03\x01\x04"
	der := bytes.Replace(c.Leaf.Raw, []byte(p256), []byte(prime239v1), 1)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// Issue returns a new certificate signed by c. For a broker certificate, hosts
// lists its IP addresses and DNS names.
func (c *Certificate) Issue(t testing.TB, name string, hosts ...string) *Certificate {
	t.Helper()
	template := newTemplate(name)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return sign(t, template, c)
}

// IssueExpired returns a certificate signed by c that expired an hour ago. The host
// must be an IP address.
func (c *Certificate) IssueExpired(t testing.TB, name string, host string) *Certificate {
	t.Helper()
	template := newTemplate(name)
	template.NotBefore = time.Now().Add(-2 * time.Hour)
	template.NotAfter = time.Now().Add(-time.Hour)
	template.IPAddresses = []net.IP{net.ParseIP(host)}
	return sign(t, template, c)
}

// Pool returns a certificate pool that contains only c.
func (c *Certificate) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(c.Leaf)
	return pool
}

// PEM returns the certificate and its PKCS#8 key in PEM format.
func (c *Certificate) PEM(t testing.TB) (certificate, key string) {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(c.key)
	require.NoError(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Leaf.Raw})),
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

// Write writes the certificate and key to temporary PEM files and returns their
// paths.
func (c *Certificate) Write(t testing.TB) (certificate, key string) {
	t.Helper()
	dir := t.TempDir()
	certificateText, keyText := c.PEM(t)
	certificate = filepath.Join(dir, "cert.pem")
	key = filepath.Join(dir, "key.pem")
	require.NoError(t, os.WriteFile(certificate, []byte(certificateText), 0o600))
	require.NoError(t, os.WriteFile(key, []byte(keyText), 0o600))
	return certificate, key
}

func newTemplate(name string) *x509.Certificate {
	serial, _ := rand.Int(rand.Reader, big.NewInt(1<<62)) // never fails, see crypto/rand
	return &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Now().Add(-time.Hour),
		NotAfter:     time.Now().Add(24 * time.Hour),
	}
}

// sign generates a key and a certificate for template. The certificate is
// self-signed if issuer is nil.
func sign(t testing.TB, template *x509.Certificate, issuer *Certificate) *Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	return signKey(t, template, key, issuer)
}

func signKey(t testing.TB, template *x509.Certificate, key *ecdsa.PrivateKey, issuer *Certificate) *Certificate {
	t.Helper()
	parent, signer := template, key
	if issuer != nil {
		parent = issuer.Leaf
		signer = issuer.key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	require.NoError(t, err)
	leaf, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	return &Certificate{Certificate: tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, key: key}
}
