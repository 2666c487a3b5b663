package clientconf

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
)

// identity is a private key and the certificates that are stored with it.
type identity struct {
	key          crypto.PrivateKey
	certificates []*x509.Certificate
}

// clientCertificates loads the certificates and keys for mutual TLS. Of several,
// crypto/tls presents the first that the broker accepts.
func (l *loader) clientCertificates() []tls.Certificate {
	l.checkStoreType(keystoreType)
	source, ok := l.first(keystoreLocation, keystoreChain, keystoreKey, certificateLocation, certificatePEM, keyLocation, keyPEM)
	if !ok {
		return nil
	}
	var identities []identity
	if source.key == keystoreLocation {
		var problem *storeError
		if identities, problem = l.keystore(source.value); problem != nil {
			l.addProblem(source, problem.hint, "%s", problem.text)
			return nil
		}
		if len(identities) == 0 {
			l.config.warn("%s contains no private key, so there is no client certificate", source.value)
		}
	} else if key, certificates, ok := l.keyPair(); ok {
		identities = []identity{{key, certificates}}
	}
	var all []tls.Certificate
	for _, id := range identities {
		certificate, ok := buildChain(id.key, id.certificates)
		if !ok {
			l.addProblem(source, "", "the private key does not match the client certificate")
			return nil
		}
		all = append(all, certificate)
	}
	return all
}

// keystore reads the keys and certificates of a PEM, PKCS#12 or JKS file.
func (l *loader) keystore(path string) ([]identity, *storeError) {
	text, problem := l.readStoreFile(path)
	if problem != nil {
		return nil, problem
	}
	var id identity
	switch detectFormat(text) {
	case storePEM:
		if id.key, problem = pemKey(text, l.value(keyPassword)); problem == nil {
			id.certificates, problem = pemCertificates(text)
		}
	case storePKCS12:
		if id.key, id.certificates, problem = decodeKeystore(path, text, l.value(keystorePassword), keystorePassword); problem != nil {
			if _, other := decodeTruststore(path, text, l.value(keystorePassword), keystorePassword); other == nil {
				return nil, nil // a trust store, which Java accepts here
			}
		}
	case storeJKS:
		return l.jksKeystore(path, text)
	default:
		problem = unsupportedFormat(path, text)
	}
	return []identity{id}, problem
}

// keyPair reads the key and certificate chain from separate properties.
func (l *loader) keyPair() (key any, certificates []*x509.Certificate, ok bool) {
	keySetting, hasKey := l.first(keystoreKey, keyLocation, keyPEM)
	certificateSetting, hasCertificate := l.first(keystoreChain, certificateLocation, certificatePEM)
	switch {
	case !hasKey:
		l.addProblem(certificateSetting, "set ssl.key.location, ssl.key.pem or ssl.keystore.key", "requires a private key")
		return nil, nil, false
	case !hasCertificate:
		l.addProblem(keySetting, "set ssl.certificate.location, ssl.certificate.pem or ssl.keystore.certificate.chain", "requires a client certificate")
		return nil, nil, false
	}
	keyText, keyOK := l.pemText(keySetting, keyLocation)
	certificateText, certificateOK := l.pemText(certificateSetting, certificateLocation)
	if !keyOK || !certificateOK {
		return nil, nil, false
	}
	var problem *storeError
	if key, problem = pemKey(keyText, l.value(keyPassword)); problem != nil {
		l.addProblem(keySetting, problem.hint, "%s", problem.text)
		keyOK = false
	}
	if certificates, problem = pemCertificates(certificateText); problem != nil {
		l.addProblem(certificateSetting, problem.hint, "%s", problem.text)
		certificateOK = false
	}
	return key, certificates, keyOK && certificateOK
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
func buildChain(key any, certificates []*x509.Certificate) (tls.Certificate, bool) {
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
	chain := []*x509.Certificate{result.Leaf}
	for i := 0; i < len(chain); i++ {
		result.Certificate = append(result.Certificate, chain[i].Raw)
		for _, c := range certificates {
			if strings.EqualFold(c.Subject.String(), chain[i].Issuer.String()) && !slices.ContainsFunc(chain, c.Equal) {
				chain = append(chain, c)
			}
		}
	}
	return result, true
}
