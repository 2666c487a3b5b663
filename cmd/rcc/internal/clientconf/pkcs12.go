package clientconf

import (
	"errors"
	"fmt"
	"slices"

	"example.com/readcommitted/cmd/rcc/internal/keystore"
)

// openPKCS12 returns the bags of a PKCS#12 store, and the decrypter for its keys.
func (l *loader) openPKCS12(path string, data []byte, passwordName string) ([]keystore.Bag, *keystore.Decrypter, *storeError) {
	d := keystore.NewDecrypter(l.value(passwordName))
	bags, err := keystore.ParsePKCS12(data, d)
	if err != nil {
		return nil, nil, l.pkcs12Error(path, err, passwordName)
	}
	return bags, d, nil
}

// pkcs12Truststore reads the certificates that are marked as trusted in a PKCS#12
// store. If the store has a key, all its certificates are trusted.
func (l *loader) pkcs12Truststore(path string, data []byte) (store, *storeError) {
	bags, _, problem := l.openPKCS12(path, data, truststorePassword)
	if problem != nil {
		// Certificates without a password, such as a JDK's cacerts, open with any.
		var err error
		bags, err = keystore.ParsePKCS12(data, keystore.NewDecrypter(""))
		if err != nil || slices.ContainsFunc(bags, keystore.Bag.IsKey) {
			return store{}, problem
		}
	}
	hasKey := slices.ContainsFunc(bags, keystore.Bag.IsKey)
	var s store
	var hint string
	for i, bag := range bags {
		entry := entryName(path, bag.Alias(), i)
		der, isCertificate := bag.Certificate()
		switch {
		case bag.IsKey():
		case !isCertificate:
			s.skip(entryOther, entry, otherBag(bag))
		case bag.IsTrusted() || hasKey:
			s.addCertificate(entry, der)
		default:
			s.skipCertificate(entry, der, "it is not marked as trusted")
			hint = hintConvertPKCS12(path)
		}
	}
	if len(s.certificates) == 0 {
		return store{}, &storeError{text: s.explainEmpty("certificate", path+": the store contains no certificates"), hint: hint}
	}
	return s, nil
}

// pkcs12Keystore reads the keys and certificates of a PKCS#12 store.
func (l *loader) pkcs12Keystore(path string, data []byte) (store, *storeError) {
	bags, d, problem := l.openPKCS12(path, data, keystorePassword)
	if problem != nil {
		return store{}, problem
	}
	var s store
	for i, bag := range bags {
		entry := entryName(path, bag.Alias(), i)
		if der, ok := bag.Certificate(); ok {
			s.addCertificate(entry, der)
			continue
		}
		if !bag.IsKey() {
			s.skip(entryOther, entry, otherBag(bag))
			continue
		}
		switch der, err := bag.Key(d); {
		case err == nil:
			s.addKey(entry, der, nil)
		case errors.Is(err, keystore.ErrWrongPassword): // Java, too, needs one password for all keys
			return store{}, l.pkcs12Error(path, err, keystorePassword)
		default:
			s.skip(entryKey, entry, err.Error())
		}
	}
	return s, nil
}

// otherBag explains why a bag is neither a certificate nor a private key.
func otherBag(bag keystore.Bag) string {
	if bag.IsSecret() {
		return "it is a secret key"
	}
	return "it is not an X.509 certificate or a private key"
}

func (l *loader) pkcs12Error(path string, err error, passwordName string) *storeError {
	switch {
	case errors.Is(err, keystore.ErrWrongPassword) && l.value(passwordName) == "":
		return &storeError{text: path + ": the store is encrypted", hint: "set " + passwordName}
	case errors.Is(err, keystore.ErrWrongPassword):
		return &storeError{text: fmt.Sprintf("%s: %s does not decrypt the store", path, passwordName)}
	}
	return &storeError{text: fmt.Sprintf("%s: cannot read PKCS#12 store: %v", path, err), hint: hintConvertPKCS12(path)}
}

func hintConvertPKCS12(path string) string {
	return fmt.Sprintf("convert it to PEM: openssl pkcs12 -in %s -out %s.pem, then use that file with store type PEM", path, path)
}
