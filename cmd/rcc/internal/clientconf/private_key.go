package clientconf

import (
	"crypto/x509"
	"encoding/pem"
	"errors"

	"example.com/readcommitted/cmd/rcc/internal/keystore"
)

// hintConvertKey is the hint for an unsupported key format.
const hintConvertKey = "convert it: openssl pkcs8 -topk8 -v2 aes256 -in KEY -out KEY.pem"

// parseKey reads a private key from its PEM block.
func parseKey(block *pem.Block, password string) (any, *storeError) {
	der, traditional := block.Bytes, block.Headers["DEK-Info"] != ""
	encrypted := traditional || block.Type == "ENCRYPTED PRIVATE KEY"
	var err error
	switch {
	case encrypted && password == "":
		return nil, &storeError{text: "the key is encrypted", hint: "set " + keyPassword}
	case traditional:
		der, err = x509.DecryptPEMBlock(block, []byte(password)) //nolint:staticcheck // its padding oracle needs an attacker who can submit keys
	case encrypted:
		der, err = keystore.DecryptKey(der, password)
	}
	switch {
	case errors.Is(err, x509.IncorrectPasswordError), errors.Is(err, keystore.ErrWrongPassword):
		return nil, wrongKeyPassword()
	case errors.Is(err, keystore.ErrCorrupt):
		return nil, &storeError{text: "the key is corrupt"}
	case err != nil:
		return nil, &storeError{text: "unsupported key encryption scheme", hint: hintConvertKey}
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
