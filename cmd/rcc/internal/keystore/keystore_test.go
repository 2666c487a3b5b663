package keystore

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"software.sslmate.com/src/go-pkcs12"

	"example.com/readcommitted/internal/testkit/tlstest"
)

const storePassword = "fixture-password"

// readStore returns a fixture of clientconf, whose tests open each from its properties.
func readStore(tb testing.TB, name string) []byte {
	tb.Helper()
	data, err := os.ReadFile("../clientconf/testdata/stores/" + name)
	require.NoError(tb, err)
	return data
}

// readKey returns the first block of a PEM fixture.
func readKey(tb testing.TB, name string) []byte {
	tb.Helper()
	block, _ := pem.Decode(readStore(tb, name))
	require.NotNil(tb, block)
	return block.Bytes
}

// A changed byte gives an error or the same certificate.
func TestCorruptPKCS12(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	for _, encoder := range []*pkcs12.Encoder{pkcs12.Modern2023, pkcs12.Modern2026} {
		data, err := encoder.WithIterations(1).EncodeTrustStore([]*x509.Certificate{ca.Leaf}, storePassword)
		require.NoError(t, err)
		for i := range data {
			data[i] ^= 0x10
			if bags, err := ParsePKCS12(data, NewDecrypter(storePassword)); err == nil {
				der, _ := bags[0].Certificate()
				require.Equal(t, ca.Leaf.Raw, der, "byte %d", i)
			}
			data[i] ^= 0x10
		}
	}
}

func TestCorruptMACIsNotTakenForNone(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	data, err := pkcs12.Passwordless.EncodeTrustStore([]*x509.Certificate{ca.Leaf}, "")
	require.NoError(t, err)
	var pfx struct {
		Version int
		Content asn1.RawValue
		MAC     bool `asn1:"optional"`
	}
	require.True(t, decodeAll(data, &pfx))
	pfx.MAC = true
	data, err = asn1.Marshal(pfx)
	require.NoError(t, err)
	_, err = ParsePKCS12(data, NewDecrypter("any"))
	require.ErrorIs(t, err, ErrCorrupt)
}

func TestPKCS12IterationsAreLimitedInSum(t *testing.T) {
	d := NewDecrypter(storePassword)
	d.budget = 3000 // the MAC and the certificates take 2,048 each
	_, err := ParsePKCS12(readStore(t, "openssl.p12"), d)
	require.ErrorIs(t, err, errIterations)
}

// A corrupt byte in an encrypted key must not cause a panic or unbounded work,
// or leak the password.
func TestCorruptKeys(t *testing.T) {
	for _, name := range []string{"aes256.pem", "des3-sha1.pem", "pbes1.pem"} {
		whole := readKey(t, name)
		for i := range whole {
			corrupt := append([]byte(nil), whole...)
			corrupt[i] ^= 0x10
			plain, err := DecryptKey(corrupt, storePassword)
			if err != nil {
				require.NotContains(t, err.Error(), storePassword)
				require.Nil(t, plain)
			}
		}
	}
}
