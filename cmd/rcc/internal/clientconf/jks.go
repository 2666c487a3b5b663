package clientconf

import (
	"crypto/x509"
	"fmt"
)

// openJKS reads a JKS store. As in Java, its integrity is not checked if the
// named password is unset.
func (l *loader) openJKS(path string, data []byte, passwordName string) ([]jksEntry, *storeError) {
	entries, signed, digest := parseJKS(data)
	if digest == nil {
		return nil, &storeError{text: path + ": corrupt JKS store"}
	}
	if password := l.value(passwordName); password != "" && !verifyJKS(signed, digest, password) {
		return nil, &storeError{text: fmt.Sprintf("%s: %s is wrong, or the store is corrupt", path, passwordName)}
	}
	return entries, nil
}

// jksTruststore returns the certificates that Java trusts in a JKS store: the
// trusted entries and the certificate of each key.
func (l *loader) jksTruststore(path string, data []byte) ([]*x509.Certificate, *storeError) {
	entries, problem := l.openJKS(path, data, truststorePassword)
	if problem != nil {
		return nil, problem
	}
	var trusted [][]byte
	for _, entry := range entries {
		if len(entry.certificates) > 0 {
			trusted = append(trusted, entry.certificates[0])
		}
	}
	return jksCertificates(path, trusted)
}

// jksKeystore returns every key of a JKS store with its certificate chain.
func (l *loader) jksKeystore(path string, data []byte) ([]identity, *storeError) {
	entries, problem := l.openJKS(path, data, keystorePassword)
	if problem != nil {
		return nil, problem
	}
	password, ok := l.first(keyPassword, keystorePassword)
	if !ok {
		return nil, &storeError{text: path + ": the store is encrypted", hint: "set " + keystorePassword}
	}
	var identities []identity
	for _, entry := range entries {
		if entry.key == nil {
			continue
		}
		der, ok := decryptJKSKey(entry.key, password.value)
		if !ok {
			return nil, &storeError{text: fmt.Sprintf("%s: %s does not decrypt the key", path, password.key), hint: "set " + keyPassword + " to the key's password"}
		}
		key, err := x509.ParsePKCS8PrivateKey(der)
		if err != nil {
			return nil, &storeError{text: path + ": the key is corrupt or has an unsupported type"}
		}
		certificates, problem := jksCertificates(path, entry.certificates)
		if problem != nil {
			return nil, problem
		}
		identities = append(identities, identity{key, certificates})
	}
	return identities, nil
}

func jksCertificates(path string, entries [][]byte) ([]*x509.Certificate, *storeError) {
	if len(entries) == 0 {
		return nil, &storeError{text: path + ": the store contains no certificates"}
	}
	certificates := make([]*x509.Certificate, len(entries))
	for i, entry := range entries {
		var err error
		if certificates[i], err = x509.ParseCertificate(entry); err != nil {
			return nil, &storeError{text: path + ": malformed certificate"}
		}
	}
	return certificates, nil
}
