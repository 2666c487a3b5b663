package main

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/tlstest"
)

// webSettings returns a web configuration with a certificate from ca, and the user prometheus.
func webSettings(t *testing.T, ca *tlstest.Certificate, password string) []byte {
	t.Helper()
	certificate, key := ca.Issue(t, "exporter", "127.0.0.1").Write(t)
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	return fmt.Appendf(nil, "{tls_server_config: {cert_file: %q, key_file: %q}, basic_auth_users: {prometheus: %q}}", certificate, key, hash)
}

// statusOf requests a URL on a new connection, and trusts only ca.
func statusOf(t *testing.T, url string, ca *tlstest.Certificate, password string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	require.NoError(t, err)
	if password != "" {
		req.SetBasicAuth("prometheus", password)
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool()}, DisableKeepAlives: true}
	resp, err := transport.RoundTrip(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestExporterServesWithTLSAndAPassword(t *testing.T) {
	t.Parallel()
	ca := tlstest.NewAuthority(t, "ca")
	file := writeTemp(t, webSettings(t, ca, "first"))
	exporter := startExporterRun(t, "-b", fakeBroker(t).address, "--web.config.file", file)
	url := "https://" + exporterAddress(exporter) + "/metrics"
	require.Contains(t, exporter.errs.String(), "serving "+url)
	require.Equal(t, http.StatusOK, statusOf(t, url, ca, "first"))
	require.Equal(t, http.StatusUnauthorized, statusOf(t, url, ca, ""))

	ca = tlstest.NewAuthority(t, "next")
	require.NoError(t, os.WriteFile(file, webSettings(t, ca, "second"), 0o600))
	require.Equal(t, http.StatusOK, statusOf(t, url, ca, "second"))
	require.Equal(t, http.StatusUnauthorized, statusOf(t, url, ca, "first"))

	_, err := httpGet(t.Context(), exporterAddress(exporter)+"/-/healthy")
	require.NoError(t, err)
	exporter.waitForStderr(t, "client sent an HTTP request to an HTTPS server")
}

func TestInvalidWebConfigIsAUsageError(t *testing.T) {
	t.Parallel()
	address := fakeBroker(t).address
	for file, want := range map[string]string{
		filepath.Join(t.TempDir(), "missing"):                         "missing",
		os.DevNull:                                                    "not a regular file",
		writeTemp(t, []byte("basic_auth_user: {}")):                   "basic_auth_user not found",
		writeTemp(t, []byte("basic_auth_users: {a: "+secret+"}")):     "bcrypt",
		writeTemp(t, []byte("tls_server_config: {cert_file: a.pem}")): "key_file",
	} {
		var stderr strings.Builder
		args := []string{"exporter", "-b", address, "--listen", "0", "--web.config.file", file}
		require.Equal(t, cli.ExitUsage, run(t.Context(), args, nil, &stderr, &stderr), want)
		require.Regexp(t, "--web.config.file: .*"+want, stderr.String())
		require.NotContains(t, stderr.String(), secret)
	}
}
