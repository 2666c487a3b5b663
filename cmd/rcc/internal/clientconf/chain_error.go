package clientconf

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// ChainError is a server's certificate chain that was rejected for a cause that
// the error of crypto/x509 does not make plain.
type ChainError struct {
	Err  error
	Hint string // names the cause and the remedy
}

func (e *ChainError) Error() string { return e.Err.Error() }
func (e *ChainError) Unwrap() error { return e.Err }

// explainChain wraps an error of [x509.Certificate.Verify] in a [ChainError] if it
// finds the cause. sent holds the server's certificates, the leaf first.
func (c clientTLS) explainChain(err error, sent []*x509.Certificate) error {
	var hint string
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired && !invalid.Cert.Equal(sent[0]) {
		hint = c.validityHint(invalid.Cert, sent)
	}
	if unknown, ok := errors.AsType[x509.UnknownAuthorityError](err); ok && unknown.Cert != nil {
		hint = c.authorityHint(unknown, sent)
	}
	if hint == "" {
		return err
	}
	return &ChainError{Err: err, Hint: hint}
}

// validityHint describes a CA certificate that has expired or is not yet valid.
func (c clientTLS) validityHint(ca *x509.Certificate, sent []*x509.Certificate) string {
	place := "in the trust store"
	if !slices.ContainsFunc(c.trust.certificates, ca.Equal) && slices.ContainsFunc(sent, ca.Equal) {
		place = "that the server sent"
	}
	state := "expired on " + ca.NotAfter.UTC().Format(time.RFC3339)
	if time.Now().Before(ca.NotBefore) {
		state = "is not valid until " + ca.NotBefore.UTC().Format(time.RFC3339)
	}
	return fmt.Sprintf("the CA certificate %.200q %s %s: replace it, or check this machine's clock", ca.Subject, place, state)
}

// authorityHint explains why no issuer was accepted for a certificate of the chain.
// It returns "" if the issuer is merely unknown.
func (c clientTLS) authorityHint(err x509.UnknownAuthorityError, sent []*x509.Certificate) string {
	// The error has only the text of the reason for which an issuer was rejected.
	rejectedFor := func(reason error) bool { return strings.Contains(err.Error(), reason.Error()) }
	isIssuerOfUnknownType := func(ca *x509.Certificate) bool {
		return ca.PublicKey == nil && bytes.Equal(ca.RawSubject, err.Cert.RawIssuer)
	}
	subject := err.Cert.Subject
	algorithm := err.Cert.SignatureAlgorithm
	switch {
	case rejectedFor(x509.InsecureAlgorithmError(algorithm)):
		return fmt.Sprintf("the certificate %.200q is signed with %v, which is insecure: reissue it with SHA-256", subject, algorithm)
	case rejectedFor(x509.ErrUnsupportedAlgorithm), slices.ContainsFunc(slices.Concat(c.trust.certificates, sent), isIssuerOfUnknownType):
		return fmt.Sprintf("the certificate %.200q is signed with an unsupported algorithm: reissue it from a CA with an RSA, ECDSA or Ed25519 key", subject)
	case rejectedFor(x509.ConstraintViolationError{}):
		return fmt.Sprintf("the certificate %.200q may not sign certificates: reissue it with basicConstraints CA:TRUE and keyUsage keyCertSign", err.Cert.Issuer)
	}
	// A renewed CA certificate that the server sends hides the error of the trusted one.
	now := time.Now()
	for _, ca := range c.trust.certificates {
		issued := func(child *x509.Certificate) bool {
			return bytes.Equal(child.RawIssuer, ca.RawSubject) && child.CheckSignatureFrom(ca) == nil
		}
		if (now.After(ca.NotAfter) || now.Before(ca.NotBefore)) && slices.ContainsFunc(sent, issued) {
			return c.validityHint(ca, sent)
		}
	}
	for _, e := range c.trust.skipped {
		if slices.ContainsFunc(sent, e.issued) {
			return "the server's CA is in the trust store, but was skipped: " + e.String()
		}
	}
	if i := slices.IndexFunc(c.trust.skipped, func(e skippedEntry) bool { return e.kind == entryCertificate && e.subject == nil }); i >= 0 {
		return "the server's CA is not in the trust store, unless it is the skipped " + c.trust.skipped[i].String()
	}
	return ""
}
