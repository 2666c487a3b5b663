package clientconf

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
)

// clientCertificate loads the certificate and key for mutual TLS. It reports
// false if they are unset or invalid.
func (l *loader) clientCertificate() (tls.Certificate, bool) {
	l.checkStoreType(keystoreType)
	source, ok := l.first(keystoreLocation, keystoreChain, keystoreKey, certificateLocation, certificatePEM, keyLocation, keyPEM)
	if !ok {
		return tls.Certificate{}, false
	}
	var key any
	var certificates []*x509.Certificate
	if source.key == keystoreLocation {
		key, certificates, ok = l.keystore(source)
	} else {
		key, certificates, ok = l.keyPair()
	}
	if !ok {
		return tls.Certificate{}, false
	}
	certificate, ok := buildChain(key, certificates)
	if !ok {
		l.addProblem(source, "", "the private key does not match the client certificate")
	}
	return certificate, ok
}

// keystore reads the key and certificate chain from a PEM or PKCS#12 file.
func (l *loader) keystore(source setting) (key any, certificates []*x509.Certificate, ok bool) {
	text, problem := l.readStoreFile(source.value)
	if problem != nil {
		l.addProblem(source, problem.hint, "%s", problem.text)
		return nil, nil, false
	}
	switch detectFormat(text) {
	case storePEM:
		if key, problem = pemKey(text, l.value(keyPassword)); problem == nil {
			certificates, problem = pemCertificates(text)
		}
	case storePKCS12:
		key, certificates, problem = decodeKeystore(source.value, text, l.value(keystorePassword), keystorePassword)
	default:
		problem = unsupportedFormat(source.value, text)
	}
	if problem != nil {
		l.addProblem(source, problem.hint, "%s", problem.text)
	}
	return key, certificates, problem == nil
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

// buildChain returns a TLS certificate whose chain starts with the leaf that
// matches key. It reports false if no certificate matches.
func buildChain(key any, certificates []*x509.Certificate) (tls.Certificate, bool) {
	signer, ok := key.(crypto.Signer)
	if !ok {
		return tls.Certificate{}, false
	}
	public, ok := signer.Public().(interface{ Equal(crypto.PublicKey) bool })
	if !ok {
		return tls.Certificate{}, false
	}
	result := tls.Certificate{PrivateKey: key}
	for _, c := range certificates {
		if result.Leaf == nil && public.Equal(c.PublicKey) {
			result.Leaf = c
			result.Certificate = append([][]byte{c.Raw}, result.Certificate...)
			continue
		}
		result.Certificate = append(result.Certificate, c.Raw)
	}
	return result, result.Leaf != nil
}
