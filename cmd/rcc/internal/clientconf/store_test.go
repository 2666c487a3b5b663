// As in package main.
//go:debug x509negativeserial=1

package clientconf

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/keystore"
)

const storePassword = "fixture-password"

func storePath(name string) string { return filepath.Join("testdata", "stores", name) }

func readStore(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(storePath(name))
	require.NoError(t, err)
	return string(text)
}

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// loadTLS loads arguments with security.protocol SSL and real files.
func loadTLS(arguments ...string) (*Config, error) {
	return Load(Sources{Arguments: append([]string{"security.protocol=SSL"}, arguments...)})
}

// dialTLSConfig loads the arguments and returns the TLS configuration of a
// connection.
func dialTLSConfig(t *testing.T, arguments ...string) *tls.Config {
	t.Helper()
	c, err := loadTLS(arguments...)
	require.NoError(t, err)
	return c.tls.forHost("broker")
}

// fixturePool returns a pool with only cert.pem.
func fixturePool(t *testing.T) *x509.CertPool {
	t.Helper()
	pool := x509.NewCertPool()
	require.True(t, pool.AppendCertsFromPEM([]byte(readStore(t, "cert.pem"))))
	return pool
}

func TestTrustStoreFormats(t *testing.T) {
	want := fixturePool(t)
	for name, arguments := range map[string][]string{
		"ca":                     {"ssl.ca.location=" + storePath("cert.pem")},
		"ca directory":           {"ssl.ca.location=testdata/stores"},
		"inline ca":              {"ssl.ca.pem=" + readStore(t, "cert.pem")},
		"keytool truststore":     {"ssl.truststore.location=" + storePath("truststore.p12"), "ssl.truststore.password=" + storePassword, "ssl.truststore.type=JKS"},
		"JKS":                    {"ssl.truststore.location=" + storePath("truststore.jks"), "ssl.truststore.password=" + storePassword},
		"JKS without password":   {"ssl.truststore.location=" + storePath("truststore.jks")},
		"JKS key store":          {"ssl.truststore.location=" + storePath("keystore.jks")},
		"PKCS#12 key store":      {"ssl.truststore.location=" + storePath("keystore.p12"), "ssl.truststore.password=" + storePassword, "ssl.truststore.type=pkcs#12"},
		"UTF-16 ca":              {"ssl.ca.location=" + writeFile(t, utf16LE(strings.ReplaceAll(readStore(t, "cert.pem"), "\n", "\r\n")))},
		"indented ca with a BOM": {"ssl.ca.location=" + writeFile(t, "\ufeff"+strings.ReplaceAll(readStore(t, "cert.pem"), "\n", " \r  "))},
		"truststore as PEM":      {"ssl.truststore.location=" + storePath("cert.pem"), "ssl.truststore.type=PEM"},
		"inline truststore":      {"ssl.truststore.certificates=" + readStore(t, "cert.pem"), "ssl.truststore.type=PEM"},
	} {
		t.Run(name, func(t *testing.T) {
			config := dialTLSConfig(t, arguments...)
			require.True(t, want.Equal(config.RootCAs), "RootCAs must contain exactly cert.pem")
			require.Empty(t, config.Certificates)
		})
	}
}

// The settings are those that openssl x509 -addtrust and -addreject append.
func TestOpenSSLTrustSettings(t *testing.T) {
	block, _ := pem.Decode([]byte(readStore(t, "cert.pem")))
	const usage = "\x06\x08\x2b\x06\x01\x05\x05\x07\x03"
	for settings, want := range map[string]int{
		"": 1, "\x30\x0c\x30\x0a" + usage + "\x01": 1, // serverAuth
		"\x30\x0c\x30\x0a" + usage + "\x02": 0, // clientAuth only
		"\x30\x0c\xa0\x0a" + usage + "\x01": 0, // serverAuth rejected
	} {
		s, _ := pemStore("ca", pem.EncodeToMemory(&pem.Block{Type: "TRUSTED CERTIFICATE", Bytes: []byte(string(block.Bytes) + settings)}))
		require.Len(t, s.certificates, want, "%x", settings)
	}
}

func TestKeyStoreFormats(t *testing.T) {
	want, err := tls.LoadX509KeyPair(storePath("cert.pem"), storePath("ec.pem"))
	require.NoError(t, err)
	combined := filepath.Join(t.TempDir(), "combined.pem")
	require.NoError(t, os.WriteFile(combined, []byte(readStore(t, "aes256.pem")+readStore(t, "cert.pem")), 0o600))
	password := func(name string) string { return name + "=" + storePassword }
	for name, arguments := range map[string][]string{
		"PEM keystore":               {"ssl.keystore.location=" + combined, password(keyPassword)},
		"certificate and key":        {"ssl.certificate.location=" + storePath("cert.pem"), "ssl.key.location=" + storePath("ec.pem")},
		"inline certificate and key": {"ssl.certificate.pem=" + readStore(t, "cert.pem"), "ssl.key.pem=" + readStore(t, "ec.pem")},
		"inline SEC 1 key":           {"ssl.certificate.location=" + storePath("cert.pem"), "ssl.key.pem=" + readStore(t, "sec1.pem")},
		"AES key":                    {"ssl.certificate.location=" + storePath("cert.pem"), "ssl.key.location=" + storePath("aes256.pem"), password(keyPassword)},
		"AES key with SHA-512":       {"ssl.certificate.location=" + storePath("cert.pem"), "ssl.key.location=" + storePath("aes128-sha512.pem"), password(keyPassword)},
		"triple DES key":             {"ssl.certificate.location=" + storePath("cert.pem"), "ssl.key.location=" + storePath("des3-sha1.pem"), password(keyPassword)},
		"PBE-SHA1-3DES key":          {"ssl.certificate.location=" + storePath("cert.pem"), "ssl.key.location=" + storePath("pbes1.pem"), password(keyPassword)},
		"traditional key":            {"ssl.certificate.location=" + storePath("cert.pem"), "ssl.key.location=" + storePath("old.pem"), password(keyPassword)},
		"JKS, beyond Latin-1":        {"ssl.keystore.location=" + storePath("unicode.jks"), "ssl.keystore.password=pä€-пароль-密🔑", "ssl.key.password=ключ-密码-🔑"},
		"JKS":                        {"ssl.keystore.location=" + storePath("keystore.jks"), password(keystorePassword), "ssl.key.password=key-password"},
		"with a trusted entry":       {"ssl.keystore.location=" + storePath("both.p12"), password(keystorePassword)},
		"OpenSSL keystore":           {"ssl.keystore.location=" + storePath("openssl.p12"), password(keystorePassword)},
		"legacy OpenSSL keystore":    {"ssl.keystore.location=" + storePath("openssl-legacy.p12"), password(keystorePassword)},
		"keytool keystore":           {"ssl.keystore.location=" + storePath("keystore.p12"), password(keystorePassword), password(keyPassword), "ssl.keystore.type=PKCS12"},
		"inline keystore": {
			"ssl.keystore.type=PEM", "ssl.keystore.certificate.chain=" + readStore(t, "cert.pem"),
			"ssl.keystore.key=" + readStore(t, "aes256.pem"), password(keyPassword),
		},
	} {
		t.Run(name, func(t *testing.T) {
			config := dialTLSConfig(t, arguments...)
			require.Len(t, config.Certificates, 1)
			got := config.Certificates[0]
			require.Equal(t, want.Certificate, got.Certificate)
			require.True(t, want.PrivateKey.(*ecdsa.PrivateKey).Equal(got.PrivateKey), "the private key must equal ec.pem")
			require.Nil(t, config.RootCAs, "a key store must not replace the system trust store")
		})
	}
}

func TestInvalidStores(t *testing.T) {
	certificate := "ssl.certificate.location=" + storePath("cert.pem")
	key := func(name string) string { return "ssl.key.location=" + storePath(name) }
	for _, tt := range []struct {
		name      string
		arguments []string
		want      string
	}{
		{"wrong JKS password", []string{"ssl.truststore.location=" + storePath("truststore.jks"), "ssl.truststore.password=hunter2"}, "-X ssl.truststore.location: testdata/stores/truststore.jks: ssl.truststore.password is wrong, or the store is corrupt"},
		{"no JKS key password", []string{"ssl.keystore.location=" + storePath("keystore.jks"), "ssl.keystore.password=" + storePassword}, "-X ssl.keystore.location: testdata/stores/keystore.jks: ssl.keystore.password does not decrypt the key; set ssl.key.password to the key's password"},
		{"unknown format", []string{"ssl.truststore.location=" + storePath("README.md")}, "-X ssl.truststore.location: testdata/stores/README.md: not a PEM, PKCS#12 or JKS store"},
		{"wrong truststore password", []string{"ssl.truststore.location=" + storePath("truststore.p12"), "ssl.truststore.password=hunter2"}, "-X ssl.truststore.location: testdata/stores/truststore.p12: ssl.truststore.password does not decrypt the store"},
		{"no truststore password", []string{"ssl.truststore.location=" + storePath("truststore.p12")}, "-X ssl.truststore.location: testdata/stores/truststore.p12: the store is encrypted; set ssl.truststore.password"},
		{"certificate not marked as trusted", []string{"ssl.truststore.location=" + storePath("untrusted.p12"), "ssl.truststore.password=" + storePassword}, "-X ssl.truststore.location: no usable certificate: skipped entry 1 of testdata/stores/untrusted.p12 (\"CN=fixture\"): it is not marked as trusted; convert it to PEM: openssl pkcs12 -in testdata/stores/untrusted.p12 -out testdata/stores/untrusted.p12.pem, then use that file with store type PEM"},
		{"DER", []string{"ssl.ca.location=" + storePath("cert.der")}, "-X ssl.ca.location: testdata/stores/cert.der: the certificate is in DER format, want PEM; convert it: openssl x509 -inform DER -in testdata/stores/cert.der -out testdata/stores/cert.der.pem"},
		{"PKCS#12 as ca", []string{"ssl.ca.location=" + storePath("truststore.p12")}, "-X ssl.ca.location: testdata/stores/truststore.p12: not in PEM format; for a PKCS#12 store, use ssl.keystore.location or ssl.truststore.location"},
		{"a key as ca", []string{"ssl.ca.location=" + storePath("ec.pem")}, "-X ssl.ca.location: no PEM certificate found"},
		{"missing", []string{"ssl.ca.location=/missing"}, "-X ssl.ca.location: /missing: no such file or directory"},
		{"PEM data as a path", []string{"ssl.key.location=-----BEGIN hunter2", certificate}, "-X ssl.key.location: not a file path; for inline PEM, use the property that ends in .pem, .certificates, .certificate.chain or .key"},
		{"directory without certificates", []string{"ssl.ca.location=testdata"}, "-X ssl.ca.location: testdata: directory contains no PEM certificates"},
		{"certificate alone", []string{certificate}, "-X ssl.certificate.location: requires a private key; set ssl.key.location, ssl.key.pem or ssl.keystore.key"},
		{"key alone", []string{key("ec.pem")}, "-X ssl.key.location: requires a client certificate; set ssl.certificate.location, ssl.certificate.pem or ssl.keystore.certificate.chain"},
		{"wrong key password", []string{certificate, key("aes256.pem"), "ssl.key.password=hunter2"}, "-X ssl.key.location: ssl.key.password does not decrypt the key"},
		{"no key password", []string{certificate, key("aes256.pem")}, "-X ssl.key.location: the key is encrypted; set ssl.key.password"},
		{"scrypt", []string{certificate, key("scrypt.pem"), "ssl.key.password=hunter2"}, "-X ssl.key.location: unsupported key encryption scheme; " + hintConvertKey},
		{"wrong PBE-SHA1-3DES password", []string{certificate, key("pbes1.pem"), "ssl.key.password=hunter2"}, "-X ssl.key.location: ssl.key.password does not decrypt the key"},
		{"wrong traditional password", []string{certificate, key("old.pem"), "ssl.key.password=hunter2"}, "-X ssl.key.location: ssl.key.password does not decrypt the key"},
		{"no key", []string{certificate, key("cert.pem")}, "-X ssl.key.location: no PEM private key found"},
		{"wrong keystore password", []string{"ssl.keystore.location=" + storePath("keystore.p12"), "ssl.keystore.password=hunter2"}, "-X ssl.keystore.location: testdata/stores/keystore.p12: ssl.keystore.password does not decrypt the store"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := loadTLS(tt.arguments...)
			if tt.want == "" {
				require.NoError(t, err)
				return
			}
			require.Equal(t, tt.want, withHints(err))
		})
	}
}

func TestOneStoreForKeyAndTrust(t *testing.T) {
	arguments := func(name string) []string {
		return []string{
			"ssl.keystore.location=" + storePath(name), "ssl.keystore.password=" + storePassword,
			"ssl.truststore.location=" + storePath(name), "ssl.truststore.password=" + storePassword,
		}
	}
	trusted, err := x509.ParseCertificate([]byte(readStore(t, "negative.der")))
	require.NoError(t, err)
	config := dialTLSConfig(t, arguments("both.p12")...)
	require.Len(t, config.Certificates, 1)
	want := x509.NewCertPool()
	want.AddCert(trusted)
	want.AddCert(config.Certificates[0].Leaf)
	require.True(t, want.Equal(config.RootCAs))

	for _, name := range []string{"truststore.p12", "truststore.jks"} {
		c, err := loadTLS(arguments(name)...)
		require.NoError(t, err)
		require.Equal(t, []string{storePath(name) + " contains no private key, so there is no client certificate"}, c.Warnings)
	}
}

func TestKeyCertificateMismatch(t *testing.T) {
	_, err := loadTLS("ssl.certificate.location="+storePath("cert.pem"), "ssl.key.pem="+otherKey(t))
	require.EqualError(t, err, "-X ssl.certificate.location: the private key does not match the client certificate")
}

// Truncation at any byte causes an error, not a panic.
func TestTruncatedStores(t *testing.T) {
	for _, name := range []string{"openssl.p12", "keystore.p12", "truststore.p12"} {
		whole := []byte(readStore(t, name))
		for n := range whole {
			_, err := keystore.ParsePKCS12(whole[:n], keystore.NewDecrypter(storePassword))
			require.Error(t, err)
		}
	}
	jks := []byte(readStore(t, "keystore.jks"))
	for n := range jks {
		_, problem := newLoader(Sources{}).jksTruststore("jks", jks[:n])
		require.NotNil(t, problem)
	}
	for _, name := range []string{"aes256.pem", "des3-sha1.pem"} {
		whole := readStore(t, name)
		for n := range len(whole) - len("-----\n") {
			_, problem := pemKey([]byte(whole[:n]), storePassword)
			require.NotNil(t, problem)
		}
	}
}

func TestUnreadableUTF16IsNamed(t *testing.T) {
	whole := utf16LE(readStore(t, "cert.pem"))
	for text, want := range map[string]string{whole[2:]: "UTF-16 without a byte order mark", whole[:len(whole)-1]: "truncated or corrupt UTF-16"} {
		path := writeFile(t, text)
		for _, argument := range []string{"ssl.ca.location=" + path, "ssl.ca.location=" + filepath.Dir(path), "ssl.truststore.location=" + path} {
			_, err := loadTLS(argument)
			require.ErrorContains(t, err, want, argument)
		}
	}
	_, err := load(utf16LE("client.id=me\n")[2:])
	require.ErrorContains(t, err, "UTF-16 without a byte order mark")
}
