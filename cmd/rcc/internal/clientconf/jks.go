package clientconf

import "fmt"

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
func (l *loader) jksTruststore(path string, data []byte) (store, *storeError) {
	entries, problem := l.openJKS(path, data, truststorePassword)
	if problem != nil {
		return store{}, problem
	}
	var s store
	for i, entry := range entries {
		if len(entry.certificates) > 0 {
			s.addCertificate(entryName(path, string(entry.alias), i), entry.certificates[0])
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
		if entry.key == nil {
			continue
		}
		der, ok := decryptJKSKey(entry.key, password.value)
		if !ok { // Java, too, needs one password for all keys
			return store{}, &storeError{text: fmt.Sprintf("%s: %s does not decrypt the key", path, password.key), hint: "set " + keyPassword + " to the key's password"}
		}
		name := entryName(path, string(entry.alias), i)
		var chain store
		for _, certificate := range entry.certificates {
			chain.addCertificate(name, certificate)
		}
		s.skipped = append(s.skipped, chain.skipped...)
		s.addKey(name, der, chain.certificates)
	}
	return s, nil
}
