package clientconf

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
)

// hintConvertKey is the hint for an unsupported key format.
const hintConvertKey = "convert it: openssl pkcs8 -topk8 -v2 aes256 -in KEY -out KEY.pem"

// parseKey reads a private key from its PEM block.
func parseKey(block *pem.Block, password string) (any, *storeError) {
	der, traditional := block.Bytes, block.Headers["DEK-Info"] != ""
	encrypted := traditional || block.Type == "ENCRYPTED PRIVATE KEY"
	switch {
	case encrypted && password == "":
		return nil, &storeError{text: "the key is encrypted", hint: "set " + keyPassword}
	case traditional:
		var err error
		der, err = x509.DecryptPEMBlock(block, []byte(password)) //nolint:staticcheck // its padding oracle needs an attacker who can submit keys
		if errors.Is(err, x509.IncorrectPasswordError) {
			return nil, wrongKeyPassword()
		} else if err != nil {
			return nil, unsupportedKey()
		}
	case encrypted:
		var problem *storeError
		der, problem = decryptKey(der, password)
		if problem != nil {
			return nil, problem
		}
	}
	for _, parse := range []func([]byte) (any, error){
		x509.ParsePKCS8PrivateKey,
		func(der []byte) (any, error) { return x509.ParsePKCS1PrivateKey(der) },
		func(der []byte) (any, error) { return x509.ParseECPrivateKey(der) },
	} {
		if key, err := parse(der); err == nil {
			return key, nil
		}
	}
	if encrypted {
		return nil, wrongKeyPassword()
	}
	return nil, &storeError{text: "the key is corrupt or has an unsupported type"}
}

func wrongKeyPassword() *storeError {
	return &storeError{text: keyPassword + " does not decrypt the key"}
}

func unsupportedKey() *storeError {
	return &storeError{text: "unsupported key encryption scheme", hint: hintConvertKey}
}

// encryptedKey is a PKCS#8 EncryptedPrivateKeyInfo (RFC 5958).
type encryptedKey struct {
	Algorithm pkix.AlgorithmIdentifier
	Data      []byte
}

// decryptKey decrypts a PKCS#8 key. A wrong password can yield valid padding, so
// success does not guarantee that the result parses.
func decryptKey(der []byte, password string) ([]byte, *storeError) {
	var key encryptedKey
	if !decodeAll(der, &key) {
		return nil, unsupportedKey()
	}
	plain, err := newDecrypter(password).decrypt(key.Algorithm, key.Data)
	switch {
	case errors.Is(err, errWrongPassword):
		return nil, wrongKeyPassword()
	case errors.Is(err, errCorrupt):
		return nil, &storeError{text: "the key is corrupt"}
	case err != nil:
		return nil, unsupportedKey()
	}
	return plain, nil
}
