package keystore

import (
	"testing"

	"github.com/stretchr/testify/require"
	"software.sslmate.com/src/go-pkcs12"

	"example.com/readcommitted/internal/testkit/tlstest"
)

// FuzzEncryptedKey checks that arbitrary input is decrypted or rejected in
// bounded time.
func FuzzEncryptedKey(f *testing.F) {
	for _, name := range []string{"aes256.pem", "aes128-sha512.pem", "des3-sha1.pem", "scrypt.pem", "pbes1.pem"} {
		f.Add(readKey(f, name))
	}
	f.Fuzz(func(t *testing.T, der []byte) {
		var key encryptedKey
		if decodeAll(der, &key) {
			plain, err := fuzzDecrypter(storePassword).decrypt(key.Algorithm, key.Data)
			require.Equal(t, err == nil, plain != nil)
		}
	})
}

// fuzzDecrypter returns a decrypter that rejects slow key derivations.
func fuzzDecrypter(password string) *Decrypter {
	d := NewDecrypter(password)
	d.budget = 10_000
	return d
}

// FuzzPKCS12 checks that arbitrary input is read or rejected in bounded time. The
// first seed has no MAC, so that changes reach its bags.
func FuzzPKCS12(f *testing.F) {
	client := tlstest.NewAuthority(f, "client")
	plain, err := pkcs12.Passwordless.Encode(client.PrivateKey, client.Leaf, nil, "")
	require.NoError(f, err)
	f.Add(plain)
	for _, name := range []string{"openssl.p12", "openssl-legacy.p12"} {
		f.Add(readStore(f, name))
	}
	f.Fuzz(func(_ *testing.T, data []byte) {
		d := fuzzDecrypter(storePassword)
		bags, _ := ParsePKCS12(data, d)
		for _, bag := range bags {
			bag.Alias()
			if _, ok := bag.Certificate(); !ok {
				_, _ = bag.Key(d)
			}
		}
	})
}

// FuzzJKS checks that arbitrary input is read or rejected in bounded time.
func FuzzJKS(f *testing.F) {
	f.Add(readStore(f, "mixed-keys.jks"))
	f.Add(readStore(f, "mixed-trust.jks"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		entries, signed, digest := ParseJKS(data)
		VerifyJKS(signed, digest, storePassword)
		for _, entry := range entries {
			DecryptJKSKey(entry.Key, storePassword)
		}
	})
}
