package clientconf

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"software.sslmate.com/src/go-pkcs12"

	"example.com/readcommitted/internal/testkit/tlstest"
)

const brainpoolReason = ` ("CN=brainpool"): unsupported elliptic curve`

func truststoreArguments(name string) []string {
	return []string{"ssl.truststore.location=" + storePath(name), "ssl.truststore.password=" + storePassword}
}

func keystoreArguments(name string) []string {
	return []string{"ssl.keystore.location=" + storePath(name), "ssl.keystore.password=" + storePassword}
}

func TestUnusableTrustEntryIsSkipped(t *testing.T) {
	ca := readStore(t, "cert.pem")
	mixed := readStore(t, "brainpool.crt") + ca
	file := writeFile(t, mixed)
	block := func(body string) string {
		return "-----BEGIN CERTIFICATE-----\n" + body + "\n-----END CERTIFICATE-----\n"
	}
	inline := func(text string) []string { return []string{"ssl.ca.pem=" + text} }
	unrelated := func(name string) string { return `skipped entry "unrelated" of ` + storePath(name) + brainpoolReason }
	for _, tt := range []struct {
		name            string
		arguments, want []string
	}{
		{"PEM file", []string{"ssl.ca.location=" + file}, []string{"skipped certificate 1 of " + file + brainpoolReason}},
		{"PEM trust store", []string{"ssl.truststore.location=" + file}, []string{"skipped certificate 1 of " + file + brainpoolReason}},
		{"directory", []string{"ssl.ca.location=" + filepath.Dir(file)}, []string{"skipped certificate 1 of " + file + brainpoolReason}},
		{"inline", inline(mixed), []string{"skipped certificate 1 of ssl.ca.pem" + brainpoolReason}},
		{"not a certificate", inline(ca + block("AAAA")), []string{"skipped certificate 2 of ssl.ca.pem: malformed certificate"}},
		{"not base64", inline(block("?") + ca), []string{"skipped certificate 1 of ssl.ca.pem: malformed PEM block"}},
		{"truncated", inline(ca[:200] + "\n" + ca), []string{"skipped certificate 1 of ssl.ca.pem: malformed PEM block"}},
		{
			"control characters", inline(tlstest.NewAuthority(t, "a\x1b[2J\n").Unparsable() + ca),
			[]string{`skipped certificate 1 of ssl.ca.pem ("CN=a\x1b[2J\n"): unsupported elliptic curve`},
		},
		{"JKS", truststoreArguments("mixed-trust.jks"), []string{unrelated("mixed-trust.jks")}},
		{"PKCS#12 of Java 8", truststoreArguments("mixed-legacy.p12"), []string{unrelated("mixed-legacy.p12")}},
		{
			"PKCS#12", truststoreArguments("mixed-trust.p12"),
			[]string{`skipped entry "secret" of ` + storePath("mixed-trust.p12") + ": it is a secret key", unrelated("mixed-trust.p12")},
		},
		{
			"PKCS#12 key store", truststoreArguments("mixed-keys.p12"),
			[]string{`skipped entry "a-brainpool" of ` + storePath("mixed-keys.p12") + brainpoolReason},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, err := loadTLS(tt.arguments...)
			require.NoError(t, err)
			require.True(t, fixturePool(t).Equal(c.tls.base.RootCAs), "RootCAs must contain exactly cert.pem")
			require.Equal(t, tt.want, c.Warnings)
		})
	}
}

func TestWarningsAboutSkippedEntriesAreLimited(t *testing.T) {
	c, err := loadTLS("ssl.ca.pem=" + readStore(t, "cert.pem") + strings.Repeat(readStore(t, "brainpool.crt"), 100))
	require.NoError(t, err)
	require.Equal(t, []string{"skipped more unusable entries, 100 in all"}, c.Warnings[maxSkipWarnings:])
}

func TestUnusableKeyEntryIsSkipped(t *testing.T) {
	want, err := tls.LoadX509KeyPair(storePath("cert.pem"), storePath("ec.pem"))
	require.NoError(t, err)
	chain := readStore(t, "cert.pem") + readStore(t, "brainpool.crt")
	for name, arguments := range map[string][]string{
		"PKCS#12":      keystoreArguments("mixed-keys.p12"),
		"JKS":          keystoreArguments("mixed-keys.jks"),
		"PEM":          {"ssl.keystore.location=" + writeFile(t, readStore(t, "ec.pem")+chain)},
		"certificates": {"ssl.certificate.pem=" + chain, "ssl.key.location=" + storePath("ec.pem")},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := loadTLS(arguments...)
			require.NoError(t, err)
			require.Len(t, c.tls.base.Certificates, 1)
			require.Equal(t, want.Certificate, c.tls.base.Certificates[0].Certificate)
			require.Contains(t, strings.Join(c.Warnings, "\n"), brainpoolReason)
			require.Equal(t, strings.Contains(arguments[0], "mixed-keys"), strings.Contains(c.SkippedClientEntry, `"a-brainpool"`))
		})
	}
}

func TestPKCS12WithSeveralKeys(t *testing.T) {
	var names []string
	for _, c := range dialTLSConfig(t, keystoreArguments("two-keys.p12")...).Certificates {
		names = append(names, c.Leaf.Subject.CommonName)
	}
	require.ElementsMatch(t, []string{"fixture", "second"}, names)
}

func TestStoreWithoutUsableEntryIsAnError(t *testing.T) {
	brainpool := readStore(t, "brainpool.crt")
	for name, arguments := range map[string][]string{
		"PEM":                 {"ssl.ca.pem=" + brainpool},
		"directory":           {"ssl.ca.location=" + filepath.Dir(writeFile(t, brainpool))},
		"PKCS#12 trust store": truststoreArguments("brainpool.p12"),
		"PKCS#12 key store":   keystoreArguments("brainpool.p12"),
		"the key's own":       {"ssl.certificate.pem=" + brainpool + readStore(t, "cert.pem"), "ssl.key.pem=" + otherKey(t)},
	} {
		_, err := loadTLS(arguments...)
		require.ErrorContains(t, err, ": no usable ", name)
		require.ErrorContains(t, err, brainpoolReason, name)
	}
}

// go-pkcs12 is an independent implementation of the format.
func TestPKCS12Encodings(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	client := ca.Issue(t, "client")
	for name, encoder := range map[string]*pkcs12.Encoder{
		"RC2": pkcs12.LegacyRC2, "DES": pkcs12.LegacyDES, "AES": pkcs12.Modern2023, "PBMAC1": pkcs12.Modern2026, "plain": pkcs12.Passwordless,
	} {
		for _, password := range []string{"", "pä€-密"} {
			if name == "plain" && password != "" {
				continue
			}
			data, err := encoder.Encode(client.PrivateKey, client.Leaf, []*x509.Certificate{ca.Leaf}, password)
			require.NoError(t, err)
			location := "ssl.keystore.location=" + writeFile(t, string(data))
			config := dialTLSConfig(t, location, "ssl.keystore.password="+password)
			require.Equal(t, [][]byte{client.Leaf.Raw, ca.Leaf.Raw}, config.Certificates[0].Certificate, name)
			if name != "plain" {
				_, err = loadTLS(location, "ssl.keystore.password=wrong")
				require.ErrorContains(t, err, "does not decrypt the store", name)
			}
		}
	}
}
