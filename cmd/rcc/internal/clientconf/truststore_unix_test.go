//go:build unix

package clientconf

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCADirectoryWithNamedPipe(t *testing.T) {
	directory := filepath.Dir(writeFile(t, readStore(t, "cert.pem")))
	require.NoError(t, syscall.Mkfifo(filepath.Join(directory, "pipe"), 0o600))
	require.True(t, fixturePool(t).Equal(dialTLSConfig(t, "ssl.ca.location="+directory).RootCAs))
}
