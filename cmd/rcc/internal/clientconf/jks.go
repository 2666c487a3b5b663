package clientconf

import (
	"fmt"

	"example.com/readcommitted/cmd/rcc/internal/keystore"
)

// openJKS reads a JKS store. As in Java, its integrity is not checked if the
// named password is unset.
func (l *loader) openJKS(path string, data []byte, passwordName string) ([]keystore.JKSEntry, *storeError) {
	entries, signed, digest := keystore.ParseJKS(data)
	if digest == nil {
		return nil, &storeError{text: path + ": corrupt JKS store"}
	}
	if password := l.value(passwordName); password != "" && !keystore.VerifyJKS(signed, digest, password) {
		return nil, &storeError{text: fmt.Sprintf("%s: %s is wrong, or the store is corrupt", path, passwordName)}
	}
	return entries, nil
}

// jksTruststore returns the certificates that Java trusts in a JKS store: the
// trusted entries and the certificate of each key.
func (l *loader) jksTruststore(path string, data []byte) (store, *storeError) {
	entries, problem := l.openJKS(path, data, truststorePassword)
	if problem != nil {
		return store{}, problem
	}
	var s store
	for i, entry := range entries {
		if len(entry.Certificates) > 0 {
			s.addCertificate(entryName(path, string(entry.Alias), i), entry.Certificates[0])
		}
	}
	if len(s.certificates) == 0 {
		return store{}, &storeError{text: s.explainEmpty("certificate", path+": the store contains no certificates")}
	}
	return s, nil
}

// jksKeystore returns the keys of a JKS store with their certificate chains.
func (l *loader) jksKeystore(path string, data []byte) (store, *storeError) {
	entries, problem := l.openJKS(path, data, keystorePassword)
	if problem != nil {
		return store{}, problem
	}
	password, ok := l.first(keyPassword, keystorePassword)
	if !ok {
		return store{}, &storeError{text: path + ": the store is encrypted", hint: "set " + keystorePassword}
	}
	var s store
	for i, entry := range entries {
		if entry.Key == nil {
			continue
		}
		der, ok := keystore.DecryptJKSKey(entry.Key, password.value)
		if !ok { // Java, too, needs one password for all keys
			return store{}, &storeError{text: fmt.Sprintf("%s: %s does not decrypt the key", path, password.key), hint: "set " + keyPassword + " to the key's password"}
		}
		name := entryName(path, string(entry.Alias), i)
		var chain store
		for _, certificate := range entry.Certificates {
			chain.addCertificate(name, certificate)
		}
		s.skipped = append(s.skipped, chain.skipped...)
		s.addKey(name, der, chain.certificates)
	}
	return s, nil
}
