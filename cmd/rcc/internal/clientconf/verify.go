package clientconf

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"
	"time"
)

// clientTLS is a TLS configuration that verifies servers as Java does. crypto/tls
// ignores the common name and partial wildcards, which private CAs still issue.
type clientTLS struct {
	base                    *tls.Config
	trust                   store // the source of base.RootCAs; empty for the system trust store
	skipChain, skipHostname bool
}

// forHost returns the configuration for one server. The host cannot come from
// [tls.ConnectionState], which omits an IP address.
func (c clientTLS) forHost(host string) *tls.Config {
	config := c.base.Clone()
	config.ServerName = host
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if err := c.verify(state.PeerCertificates, host); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
		}
		return nil
	}
	return config
}

// dialer returns a dial function whose timeout includes the handshake.
func (c clientTLS) dialer(timeout time.Duration) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: timeout}, Config: c.forHost(host)}
		return dialer.DialContext(ctx, network, address)
	}
}

// verify checks a server's certificates, of which crypto/tls requires at least one.
func (c clientTLS) verify(certificates []*x509.Certificate, host string) error {
	if c.skipChain {
		return nil
	}
	leaf := certificates[0]
	options := x509.VerifyOptions{Roots: c.base.RootCAs, Intermediates: x509.NewCertPool()}
	for _, intermediate := range certificates[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	chains, err := leaf.Verify(options)
	if err != nil {
		return c.explainChain(err, certificates)
	}
	if c.skipHostname || leaf.VerifyHostname(host) == nil {
		return nil
	}
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	if isIP(host) || !slices.ContainsFunc(hostnames(leaf), func(pattern string) bool { return matchHostname(pattern, name) }) {
		return &HostnameError{Certificate: leaf, Host: host}
	}
	// Verify applies a CA's name constraints only to subject alternative names.
	if !slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return permits(chain[1:], name) }) {
		return x509.CertificateInvalidError{Cert: leaf, Reason: x509.CANotAuthorizedForThisName, Detail: name}
	}
	return nil
}

func isIP(host string) bool {
	address, _, _ := strings.Cut(host, "%") // an IPv6 zone
	return net.ParseIP(address) != nil
}

// hostnames returns a certificate's DNS names, or its common name if it has none.
func hostnames(c *x509.Certificate) []string {
	if len(c.DNSNames) > 0 || c.Subject.CommonName == "" {
		return c.DNSNames
	}
	return []string{c.Subject.CommonName}
}

// matchHostname reports whether a certificate's name covers a lower-case hostname.
// Only the first label of several may have wildcards, as in kafka-*.example.com.
func matchHostname(pattern, host string) bool {
	pattern = strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' { // strings.ToLower maps some other letters to ASCII
			return r + 'a' - 'A'
		}
		return r
	}, pattern)
	wildcard, patternDomain, _ := strings.Cut(pattern, ".")
	label, domain, _ := strings.Cut(host, ".")
	if domain == "" || domain != patternDomain || strings.ContainsAny(wildcard, `?[\`) {
		return pattern == host
	}
	matched, _ := path.Match(wildcard, label) // without those characters, it is well-formed
	return matched
}

// permits reports whether the name constraints of all the CAs allow a hostname.
func permits(authorities []*x509.Certificate, host string) bool {
	within := func(domain string) bool {
		domain = strings.ToLower(domain)
		if domain == "" || domain[0] == '.' {
			return strings.HasSuffix(host, domain)
		}
		return strings.HasSuffix("."+host, "."+domain)
	}
	return !slices.ContainsFunc(authorities, func(ca *x509.Certificate) bool {
		return slices.ContainsFunc(ca.ExcludedDNSDomains, within) ||
			len(ca.PermittedDNSDomains) > 0 && !slices.ContainsFunc(ca.PermittedDNSDomains, within)
	})
}

// HostnameError is a trusted certificate that was issued for another host.
type HostnameError struct {
	Certificate *x509.Certificate
	Host        string
}

func (e *HostnameError) Error() string {
	names := slices.Clone(hostnames(e.Certificate))
	for _, ip := range e.Certificate.IPAddresses {
		names = append(names, ip.String())
	}
	text := fmt.Sprintf("the certificate is for %.300s", cmp.Or(strings.Join(names, ", "), "no host"))
	if isIP(e.Host) && len(e.Certificate.IPAddresses) == 0 {
		return text + "; the IP address " + e.Host + " would have to be a subject alternative name"
	}
	return text + ", not " + e.Host
}
