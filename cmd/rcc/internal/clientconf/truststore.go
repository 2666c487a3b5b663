package clientconf

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// rootCAs returns the CAs that verify broker certificates, or nil to use the
// system trust store.
func (l *loader) rootCAs() *x509.CertPool {
	s, ok := l.first(caLocation, caPEM, truststoreLocation, truststoreCertificates)
	if !ok {
		l.checkStoreType(truststoreType)
		return nil
	}
	var certificates []*x509.Certificate
	var problem *storeError
	switch s.key {
	case caLocation, httpsCALocation:
		if s.value == "probe" { // librdkafka's value for the system trust store
			return nil
		}
		certificates, problem = l.readCALocation(s.value)
	case truststoreLocation:
		l.checkStoreType(truststoreType)
		certificates, problem = l.truststore(s.value)
	default:
		certificates, problem = pemCertificates(inlinePEM(s.value))
	}
	if problem != nil {
		l.addProblem(s, problem.hint, "%s", problem.text)
		return nil
	}
	l.config.CAProperty = s.key
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	return pool
}

// readCALocation reads CA certificates from a PEM file or a directory of PEM
// files.
func (l *loader) readCALocation(path string) ([]*x509.Certificate, *storeError) {
	if checkFileName(path) == nil {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			return l.readCADirectory(path)
		}
	}
	text, problem := l.readStoreFile(path)
	if problem != nil {
		return nil, problem
	}
	if problem := checkPEM(path, text); problem != nil {
		return nil, problem
	}
	return pemCertificates(text)
}

func (l *loader) readCADirectory(directory string) ([]*x509.Certificate, *storeError) {
	entries, err := os.ReadDir(directory)
	if err != nil {
		return nil, &storeError{text: fmt.Sprintf("%s: %v", directory, withoutPath(err))}
	}
	var all []*x509.Certificate
	for _, entry := range entries {
		text, mode, err := l.read(filepath.Join(directory, entry.Name()))
		if err != nil || !mode.IsRegular() {
			continue // the directory may contain unrelated entries
		}
		if certificates, problem := pemCertificates(decodePEM(text)); problem == nil {
			all = append(all, certificates...)
		}
	}
	if len(all) == 0 {
		return nil, &storeError{text: directory + ": directory contains no PEM certificates"}
	}
	return all, nil
}

func (l *loader) truststore(path string) ([]*x509.Certificate, *storeError) {
	text, problem := l.readStoreFile(path)
	if problem != nil {
		return nil, problem
	}
	switch detectFormat(text) {
	case storePEM:
		return pemCertificates(text)
	case storePKCS12:
		return decodeTruststore(path, text, l.value(truststorePassword), truststorePassword)
	case storeJKS:
		return l.jksTruststore(path, text)
	default:
		return nil, unsupportedFormat(path, text)
	}
}

// checkStoreType validates a store type property. The value is otherwise unused,
// because the format is detected from the store's content.
func (l *loader) checkStoreType(name string) {
	if s, ok := l.get(name); ok && !slices.Contains([]string{"PKCS#12", "PKCS_12", "P12", "PFX", "JCEKS"}, normalize(s.value)) {
		l.oneOf(s, "PEM", "PKCS12", "JKS")
	}
}

// pemCertificates parses all certificates in PEM data and skips other content.
func pemCertificates(text []byte) ([]*x509.Certificate, *storeError) {
	var certificates []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "TRUSTED CERTIFICATE" {
			var trusted bool
			if block.Bytes, trusted = cutTrustSettings(block.Bytes); !trusted {
				continue
			}
		} else if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, &storeError{text: "malformed certificate"}
		}
		certificates = append(certificates, c)
	}
	if len(certificates) == 0 {
		return nil, &storeError{text: "no PEM certificate found"}
	}
	return certificates, nil
}

// cutTrustSettings removes the settings that OpenSSL appends to a certificate, and
// reports whether they allow it for servers.
func cutTrustSettings(der []byte) (certificate []byte, trusted bool) {
	var first asn1.RawValue
	rest, err := asn1.Unmarshal(der, &first)
	if err != nil || len(rest) == 0 {
		return der, true // the caller reports a malformed certificate
	}
	var settings struct {
		Trust  []asn1.ObjectIdentifier `asn1:"optional"`
		Reject []asn1.ObjectIdentifier `asn1:"optional,tag:0"`
	}
	_, err = asn1.Unmarshal(rest, &settings)
	coversServers := func(usage asn1.ObjectIdentifier) bool {
		return usage.String() == "1.3.6.1.5.5.7.3.1" || usage.String() == "2.5.29.37.0" // serverAuth, anyExtendedKeyUsage
	}
	return first.FullBytes, err == nil && !slices.ContainsFunc(settings.Reject, coversServers) &&
		(len(settings.Trust) == 0 || slices.ContainsFunc(settings.Trust, coversServers))
}
