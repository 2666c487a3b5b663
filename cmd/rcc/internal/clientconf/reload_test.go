package clientconf

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/tlstest"
)

func loginOf(user string) []byte {
	return []byte("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.password=p\nsasl.username=" + user)
}

func TestReloadFollowsTheFiles(t *testing.T) {
	file, authorities := filepath.Join(t.TempDir(), "client.properties"), t.TempDir()
	addAuthority := func(name string) {
		certificate, _ := tlstest.NewAuthority(t, name).PEM(t)
		require.NoError(t, os.WriteFile(filepath.Join(authorities, name), []byte(certificate), 0o600))
	}
	addAuthority("first")
	require.NoError(t, os.WriteFile(file, loginOf("alice"), 0o600))
	config, err := Load(Sources{Files: []string{file}, Arguments: []string{"ssl.ca.location=" + authorities}})
	require.NoError(t, err)
	changed := func() bool {
		before := config
		config, err = before.Reload()
		require.NoError(t, err)
		return config != before
	}
	require.NoError(t, os.WriteFile(file, loginOf("alice"), 0o600))
	require.False(t, changed(), "the content is the same")

	require.NoError(t, os.WriteFile(file, loginOf("carol"), 0o600))
	require.True(t, changed())
	require.Equal(t, "carol", config.User)

	addAuthority("second")
	require.True(t, changed())
	require.Len(t, config.tls.trust.certificates, 2)
	require.False(t, changed())
}

func TestReloadRefusesIncompleteFiles(t *testing.T) {
	file := filepath.Join(t.TempDir(), "client.properties")
	require.NoError(t, os.WriteFile(file, loginOf("alice"), 0o600))
	config, err := Load(Sources{Files: []string{file}})
	require.NoError(t, err)
	for content, want := range map[string]string{
		"":                  "from SASL_SSL to PLAINTEXT needs a restart",
		string(loginOf("")): "needs sasl.username",
		string(loginOf("alice\nssl.ca.location=" + os.DevNull)): "not a regular file",
	} {
		require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
		_, err := config.Reload()
		require.ErrorContains(t, err, want)
	}
}

func TestReloadKeepsWhatAPipeGave(t *testing.T) {
	config, err := Load(Sources{
		Files: []string{filepath.Join(t.TempDir(), "pipe")},
		read:  func(string) ([]byte, fs.FileMode, error) { return loginOf("alice"), fs.ModeNamedPipe, nil },
	})
	require.NoError(t, err)
	next, err := config.Reload()
	require.NoError(t, err)
	require.Same(t, config, next)
}
