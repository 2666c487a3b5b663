package clientconf

import (
	"crypto/tls"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCipherSuites(t *testing.T) {
	const v12, v13, rsa256, ecdsa256 = tls.VersionTLS12, tls.VersionTLS13, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
	for _, tt := range []struct {
		list     string
		suites   []uint16
		min, max uint16
	}{
		{"TLS_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", []uint16{rsa256}, v12, 0},
		{"tls_ecdhe_rsa_with_aes_256_gcm_sha384,TLS_DHE_RSA_WITH_AES_256_GCM_SHA384", []uint16{rsa256}, v12, v12},
		{"TLS_AES_256_GCM_SHA384", nil, v13, 0},
		{"ECDHE-RSA-AES256-GCM-SHA384:ECDHE-ECDSA-CHACHA20-POLY1305", []uint16{rsa256, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256}, v12, 0},
		{"AES128-GCM-SHA256", []uint16{tls.TLS_RSA_WITH_AES_128_GCM_SHA256}, v12, 0},
		{"ECDHE+AESGCM:!AES128:!aNULL:!RSA", []uint16{rsa256, ecdsa256}, v12, 0},
		{"HIGH:-SHA1:!CHACHA20:!AES128:!ECDSA:+AES@SECLEVEL=2", []uint16{rsa256}, v12, 0},
	} {
		config := dialTLSConfig(t, "ssl.cipher.suites="+tt.list)
		require.ElementsMatch(t, tt.suites, config.CipherSuites, tt.list)
		require.Equal(t, []uint16{tt.min, tt.max}, []uint16{config.MinVersion, config.MaxVersion}, tt.list)
	}
	c, err := loadTLS("ssl.cipher.suites=TLS_AES_256_GCM_SHA384")
	require.NoError(t, err)
	require.Len(t, c.Warnings, 1)
	require.Contains(t, c.Warnings[0], "cannot restrict TLS 1.3")

	for _, list := range []string{"nonsense", "!HIGH:ALL", "!:@:+", "TLS_AES_256_GCM_SHA384"} {
		_, err = loadTLS("ssl.cipher.suites="+list, "ssl.enabled.protocols=tlsv1.2")
		require.ErrorContains(t, err, "lists no supported cipher suite")
	}
}
