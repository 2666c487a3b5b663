package exporter

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/sizetest"
	"example.com/readcommitted/internal/testkit/tlstest"
)

func writeWebConfig(t *testing.T, text string) webConfig {
	t.Helper()
	file := filepath.Join(t.TempDir(), "web.yml")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	return webConfig(file)
}

func TestOversizedWebFilesAreRefusedUnread(t *testing.T) {
	large := sizetest.SparseFile(t, 8<<20+1)
	beside := webConfig(filepath.Join(filepath.Dir(large), "web.yml"))
	require.NoError(t, os.WriteFile(string(beside), []byte("tls_server_config: {key_file: "+filepath.Base(large)+"}"), 0o600))
	const tooLarge = "larger than 8 MiB"
	for c, want := range map[webConfig]string{
		webConfig(large): tooLarge,
		beside:           tooLarge,
		writeWebConfig(t, "tls_server_config: {cert_file: "+large+"}"):      tooLarge,
		writeWebConfig(t, "tls_server_config: {client_ca_file: "+large+"}"): tooLarge,
		writeWebConfig(t, "tls_server_config: {key_file: "+os.DevNull+"}"):  "not a regular file",
		writeWebConfig(t, "? "+strings.Repeat("x", 10_000)+"\n: 1"):         "not found in type",
	} {
		var err error
		require.Less(t, sizetest.Allocated(func() { _, err = c.check() }), uint64(4<<20))
		require.ErrorContains(t, err, want)
		require.Less(t, len(err.Error()), 2*maxWebErrorBytes)
	}
}

func TestWebConfigThatGrowsWhileServingIsNotRead(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	certificate, key := ca.Issue(t, "exporter", "127.0.0.1").Write(t)
	text := fmt.Sprintf("tls_server_config: {cert_file: %q, key_file: %q}", certificate, key)
	c := writeWebConfig(t, text)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	defer server.Close()
	go func() { _ = c.serve(cli.NewApp(nil, io.Discard, io.Discard), server, listener) }()

	newClient := func() *http.Transport { return &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool()}} }
	status := func(client *http.Transport) int {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+listener.Addr().String(), nil)
		require.NoError(t, err)
		resp, err := client.RoundTrip(req)
		if err != nil {
			return 0
		}
		defer resp.Body.Close()
		return resp.StatusCode
	}
	connected := newClient()
	require.Equal(t, http.StatusOK, status(connected))

	require.NoError(t, os.Truncate(string(c), 64<<20))
	allocated := sizetest.Allocated(func() {
		require.Equal(t, http.StatusInternalServerError, status(connected))
		require.Zero(t, status(newClient()))
	})
	require.Less(t, allocated, uint64(8<<20))

	require.NoError(t, os.Truncate(string(c), int64(len(text))))
	require.Equal(t, http.StatusOK, status(newClient()))
}
