package clientconf

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
)

// maxKeystoreEntries limits the keys and certificates of a key store, because each key is
// compared with each certificate.
const maxKeystoreEntries = 2000

// clientCertificates loads the certificates and keys for mutual TLS. Of several,
// crypto/tls presents the first that the broker accepts.
func (l *loader) clientCertificates() []tls.Certificate {
	l.checkStoreType(keystoreType)
	source, ok := l.first(keystoreLocation, keystoreChain, keystoreKey, certificateLocation, certificatePEM, keyLocation, keyPEM)
	if !ok {
		return nil
	}
	var s store
	if source.key == keystoreLocation {
		var problem *storeError
		s, problem = l.keystore(source.value)
		if problem != nil {
			l.addProblem(source, problem.hint, "%s", problem.text)
			return nil
		}
	} else if s, ok = l.keyPair(); !ok {
		return nil
	}
	if s.entries() > maxKeystoreEntries {
		l.addProblem(source, "", "more than %d keys and certificates", maxKeystoreEntries)
		return nil
	}
	const mismatch = "the private key does not match the client certificate"
	noKey := s.explainEmpty("key with a certificate", mismatch)
	var all []tls.Certificate
	usable := slices.Clone(s.certificates)
	for _, k := range s.keys {
		usable = append(usable, k.chain...)
		if certificate, ok := buildChain(k.key, slices.Concat(k.chain, s.certificates)); ok {
			all = append(all, certificate)
		} else {
			s.skip(entryKey, k.entry, "no usable certificate matches the key")
		}
	}
	skippedKey := slices.IndexFunc(s.skipped, func(e skippedEntry) bool { return e.kind == entryKey })
	skippedIssuer := slices.IndexFunc(s.skipped, func(e skippedEntry) bool { return slices.ContainsFunc(usable, e.issued) })
	switch {
	case len(all) == 0 && skippedKey >= 0:
		l.addProblem(source, "", "%s", noKey)
		return nil
	case len(all) == 0: // a trust store, which Java accepts here
		l.config.warn("%s contains no private key, so there is no client certificate", source.value)
		return nil
	case skippedKey >= 0:
		l.config.SkippedClientEntry = s.skipped[skippedKey].String()
	case skippedIssuer >= 0:
		l.config.SkippedClientEntry = s.skipped[skippedIssuer].String()
	}
	l.warnSkipped(s.skipped)
	return all
}

// keystore reads the keys and certificates of a PEM, PKCS#12 or JKS file.
func (l *loader) keystore(path string) (store, *storeError) {
	text, problem := l.readStoreFile(path)
	if problem != nil {
		return store{}, problem
	}
	switch detectFormat(text) {
	case storePEM:
		key, problem := pemKey(text, l.value(keyPassword))
		if problem != nil {
			return store{}, problem
		}
		s, problem := pemStore(path, text)
		s.keys = []storedKey{{entry: path, key: key}}
		return s, problem
	case storePKCS12:
		return l.pkcs12Keystore(path, text)
	case storeJKS:
		return l.jksKeystore(path, text)
	default:
		return store{}, unsupportedFormat(path, text)
	}
}

// keyPair reads the key and certificate chain from separate properties.
func (l *loader) keyPair() (store, bool) {
	keySetting, hasKey := l.first(keystoreKey, keyLocation, keyPEM)
	certificateSetting, hasCertificate := l.first(keystoreChain, certificateLocation, certificatePEM)
	switch {
	case !hasKey:
		l.addProblem(certificateSetting, "set ssl.key.location, ssl.key.pem or ssl.keystore.key", "requires a private key")
		return store{}, false
	case !hasCertificate:
		l.addProblem(keySetting, "set ssl.certificate.location, ssl.certificate.pem or ssl.keystore.certificate.chain", "requires a client certificate")
		return store{}, false
	}
	keyText, keyOK := l.pemText(keySetting, keyLocation)
	certificateText, certificateOK := l.pemText(certificateSetting, certificateLocation)
	if !keyOK || !certificateOK {
		return store{}, false
	}
	key, keyProblem := pemKey(keyText, l.value(keyPassword))
	if keyProblem != nil {
		l.addProblem(keySetting, keyProblem.hint, "%s", keyProblem.text)
	}
	s, problem := pemStore(certificateSetting.key, certificateText)
	if problem != nil {
		l.addProblem(certificateSetting, problem.hint, "%s", problem.text)
	}
	s.keys = []storedKey{{entry: keySetting.key, key: key}}
	return s, keyProblem == nil && problem == nil
}

// pemText returns the PEM data of s. The value is a file path if the key equals
// location, and inline PEM otherwise.
func (l *loader) pemText(s setting, location string) ([]byte, bool) {
	if s.key != location {
		return inlinePEM(s.value), true
	}
	text, problem := l.readStoreFile(s.value)
	if problem == nil {
		problem = checkPEM(s.value, text)
	}
	if problem != nil {
		l.addProblem(s, problem.hint, "%s", problem.text)
		return nil, false
	}
	return text, true
}

// buildChain returns a TLS certificate with the leaf that matches key and its
// issuers. It omits other certificates, such as the trusted entries of a store
// that is also a trust store. It reports false if no certificate matches.
func buildChain(key crypto.PrivateKey, certificates []*x509.Certificate) (tls.Certificate, bool) {
	signer, ok := key.(crypto.Signer)
	if !ok {
		return tls.Certificate{}, false
	}
	public, ok := signer.Public().(interface{ Equal(crypto.PublicKey) bool })
	if !ok {
		return tls.Certificate{}, false
	}
	leaf := slices.IndexFunc(certificates, func(c *x509.Certificate) bool { return public.Equal(c.PublicKey) })
	if leaf < 0 {
		return tls.Certificate{}, false
	}
	result := tls.Certificate{PrivateKey: key, Leaf: certificates[leaf]}
	unused := make(map[string][]*x509.Certificate) // by subject
	seen := map[string]bool{string(result.Leaf.Raw): true}
	for _, c := range certificates {
		if !seen[string(c.Raw)] {
			subject := strings.ToLower(c.Subject.String())
			unused[subject] = append(unused[subject], c)
			seen[string(c.Raw)] = true
		}
	}
	chain := []*x509.Certificate{result.Leaf}
	for i := 0; i < len(chain); i++ {
		result.Certificate = append(result.Certificate, chain[i].Raw)
		issuer := strings.ToLower(chain[i].Issuer.String())
		chain = append(chain, unused[issuer]...)
		delete(unused, issuer)
	}
	return result, true
}
