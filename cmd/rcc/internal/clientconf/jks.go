package clientconf

import (
	"bytes"
	"crypto/x509"
	"fmt"

	"github.com/pavlo-v-chernykh/keystore-go/v4"
)

// openJKS reads a JKS store. As in Java, its integrity is not checked if the
// named password is unset.
func (l *loader) openJKS(path string, data []byte, passwordName string) (keystore.KeyStore, *storeError) {
	store := keystore.New(keystore.WithOrderedAliases(), keystore.WithCaseExactAliases())
	password := l.value(passwordName)
	err := store.Load(bytes.NewReader(data), jksPassword(password))
	switch {
	case err == nil:
	case err.Error() != "got invalid digest": // the last check of Load; it exports no error
		return store, &storeError{text: path + ": corrupt JKS store"}
	case password != "":
		return store, &storeError{text: fmt.Sprintf("%s: %s is wrong, or the store is corrupt", path, passwordName)}
	}
	return store, nil
}

// jksPassword encodes a password for the keystore package, which widens each
// byte to a Java char.
func jksPassword(password string) []byte {
	var latin1 []byte
	for _, r := range password {
		latin1 = append(latin1, byte(r))
	}
	return latin1
}

// jksTruststore returns the certificates that Java trusts in a JKS store: the
// trusted entries and the certificate of each key.
func (l *loader) jksTruststore(path string, data []byte) ([]*x509.Certificate, *storeError) {
	store, problem := l.openJKS(path, data, truststorePassword)
	if problem != nil {
		return nil, problem
	}
	var trusted []keystore.Certificate
	for _, alias := range store.Aliases() {
		if entry, err := store.GetTrustedCertificateEntry(alias); err == nil {
			trusted = append(trusted, entry.Certificate)
		} else if chain, _ := store.GetPrivateKeyEntryCertificateChain(alias); len(chain) > 0 {
			trusted = append(trusted, chain[0])
		}
	}
	return jksCertificates(path, trusted)
}

// jksKeystore returns every key of a JKS store with its certificate chain.
func (l *loader) jksKeystore(path string, data []byte) ([]identity, *storeError) {
	store, problem := l.openJKS(path, data, keystorePassword)
	if problem != nil {
		return nil, problem
	}
	password, ok := l.first(keyPassword, keystorePassword)
	if !ok {
		return nil, &storeError{text: path + ": the store is encrypted", hint: "set " + keystorePassword}
	}
	var identities []identity
	for _, alias := range store.Aliases() {
		if !store.IsPrivateKeyEntry(alias) {
			continue
		}
		entry, err := store.GetPrivateKeyEntry(alias, jksPassword(password.value))
		if err != nil {
			return nil, &storeError{text: fmt.Sprintf("%s: %s does not decrypt the key", path, password.key), hint: "set " + keyPassword + " to the key's password"}
		}
		var id identity
		if id.key, err = x509.ParsePKCS8PrivateKey(entry.PrivateKey); err != nil {
			return nil, &storeError{text: path + ": the key is corrupt or has an unsupported type"}
		}
		if id.certificates, problem = jksCertificates(path, entry.CertificateChain); problem != nil {
			return nil, problem
		}
		identities = append(identities, id)
	}
	return identities, nil
}

func jksCertificates(path string, entries []keystore.Certificate) ([]*x509.Certificate, *storeError) {
	if len(entries) == 0 {
		return nil, &storeError{text: path + ": the store contains no certificates"}
	}
	certificates := make([]*x509.Certificate, len(entries))
	for i, entry := range entries {
		var err error
		if certificates[i], err = x509.ParseCertificate(entry.Content); err != nil {
			return nil, &storeError{text: path + ": malformed certificate"}
		}
	}
	return certificates, nil
}
