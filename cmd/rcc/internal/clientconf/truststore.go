package clientconf

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// trustedCAs returns the CAs that verify a server's certificates. The store is empty
// if the system trust store applies.
func (l *loader) trustedCAs() store {
	s, ok := l.first(caLocation, caPEM, truststoreLocation, truststoreCertificates)
	if !ok {
		l.checkStoreType(truststoreType)
		return store{}
	}
	var trust store
	var problem *storeError
	switch s.key {
	case caLocation, httpsCALocation:
		if s.value == "probe" { // librdkafka's value for the system trust store
			return store{}
		}
		trust, problem = l.readCALocation(s.value)
	case truststoreLocation:
		l.checkStoreType(truststoreType)
		trust, problem = l.truststore(s.value)
	default:
		trust, problem = pemStore(s.key, inlinePEM(s.value))
	}
	if problem != nil {
		l.addProblem(s, problem.hint, "%s", problem.text)
		return store{}
	}
	l.config.CAProperty = s.key
	l.warnSkipped(trust.skipped)
	return trust
}

// pool returns the store's certificates, or nil if it has none.
func (s *store) pool() *x509.CertPool {
	if len(s.certificates) == 0 {
		return nil
	}
	pool := x509.NewCertPool()
	for _, c := range s.certificates {
		pool.AddCert(c)
	}
	return pool
}

// readCALocation reads CA certificates from a PEM file or a directory of PEM
// files.
func (l *loader) readCALocation(path string) (store, *storeError) {
	if checkFileName(path) == nil {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			return l.readCADirectory(path)
		}
	}
	text, problem := l.readStoreFile(path)
	if problem != nil {
		return store{}, problem
	}
	if problem := checkPEM(path, text); problem != nil {
		return store{}, problem
	}
	return pemStore(path, text)
}

func (l *loader) readCADirectory(directory string) (store, *storeError) {
	entries, err := os.ReadDir(directory)
	if err != nil {
		return store{}, &storeError{text: fmt.Sprintf("%s: %v", directory, withoutPath(err))}
	}
	var s store
	for _, entry := range entries {
		path := filepath.Join(directory, entry.Name())
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue // opening a named pipe would block
		}
		text, _, err := l.read(path)
		if err == nil {
			text, err = decodePEM(text)
		}
		if err != nil {
			s.skip(entryCertificate, path, err.Error())
			continue
		}
		s.addPEM(path, text)
	}
	if len(s.certificates) == 0 {
		return store{}, &storeError{text: s.explainEmpty("certificate", directory+": directory contains no PEM certificates")}
	}
	return s, nil
}

func (l *loader) truststore(path string) (store, *storeError) {
	text, problem := l.readStoreFile(path)
	if problem != nil {
		return store{}, problem
	}
	switch detectFormat(text) {
	case storePEM:
		return pemStore(path, text)
	case storePKCS12:
		return l.pkcs12Truststore(path, text)
	case storeJKS:
		return l.jksTruststore(path, text)
	default:
		return store{}, unsupportedFormat(path, text)
	}
}

// checkStoreType validates a store type property. The value is otherwise unused,
// because the format is detected from the store's content.
func (l *loader) checkStoreType(name string) {
	if s, ok := l.get(name); ok && !slices.Contains([]string{"PKCS#12", "PKCS_12", "P12", "PFX", "JCEKS"}, normalize(s.value)) {
		l.oneOf(s, "PEM", "PKCS12", "JKS")
	}
}

// pemStore reads the certificates in PEM data, of which one must be usable. The
// source is a path or a property.
func pemStore(source string, text []byte) (store, *storeError) {
	var s store
	s.addPEM(source, text)
	if len(s.certificates) == 0 {
		return store{}, &storeError{text: s.explainEmpty("certificate", "no PEM certificate found")}
	}
	return s, nil
}

var pemCertificateStart = regexp.MustCompile(`(?m)^-----BEGIN (TRUSTED )?CERTIFICATE-----`)

// addPEM adds the certificates in PEM data and ignores other content. It finds the
// blocks itself, because encoding/pem passes over a malformed one silently.
func (s *store) addPEM(source string, text []byte) {
	starts := pemCertificateStart.FindAllIndex(text, -1)
	for i, start := range starts {
		end := len(text)
		if i+1 < len(starts) {
			end = starts[i+1][0]
		}
		entry := fmt.Sprintf("certificate %d of %s", i+1, source)
		switch block, _ := pem.Decode(text[start[0]:end]); {
		case block != nil && block.Type == "CERTIFICATE":
			s.addCertificate(entry, block.Bytes)
		case block != nil && block.Type == "TRUSTED CERTIFICATE":
			if der, trusted := cutTrustSettings(block.Bytes); trusted {
				s.addCertificate(entry, der)
			}
		default:
			s.skip(entryCertificate, entry, "malformed PEM block")
		}
	}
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
	rejected := slices.ContainsFunc(settings.Reject, coversServers)
	allowed := len(settings.Trust) == 0 || slices.ContainsFunc(settings.Trust, coversServers)
	return first.FullBytes, err == nil && allowed && !rejected
}
