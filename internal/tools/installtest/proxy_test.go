package installtest

import (
	"bytes"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

const (
	library = "example.com/readcommitted"
	root    = "../../.."
)

// release is the workspace as a module proxy would serve it at the version in go.work.
type release struct {
	shell   // for go commands outside the checkout
	version string
	modules []*modfile.File
	bin     string // receives installed programs
}

// workspace returns go.work, whose only replacement is the library's.
func workspace(t *testing.T) *modfile.WorkFile {
	t.Helper()
	work, err := modfile.ParseWork("go.work", readFile(t, root, "go.work"), nil)
	require.NoError(t, err)
	require.Len(t, work.Replace, 1)
	require.Equal(t, library, work.Replace[0].Old.Path)
	return work
}

// publish packs the workspace's modules into a file proxy.
func publish(t *testing.T) *release {
	t.Helper()
	work := workspace(t)
	r := &release{version: work.Replace[0].Old.Version, bin: t.TempDir()}
	proxy := t.TempDir()
	for _, use := range work.Use {
		r.modules = append(r.modules, pack(t, filepath.Join(root, use.Path), r.version, proxy))
	}

	// A module cache never forgets a version, so the unreleased one goes into a
	// temporary cache. The user's cache serves as a second proxy.
	settings := strings.Fields(r.run(t, ".", "go", "env", "GOMODCACHE", "GOPROXY", "GOSUMDB"))
	r.env = []string{
		"GOPROXY=" + fileURL(proxy) + "," + fileURL(filepath.Join(settings[0], "cache", "download")) + "," + settings[1],
		"GOMODCACHE=" + t.TempDir(),
		// The test can delete the module cache, and its path does not invalidate the build cache.
		"GOFLAGS=-modcacherw -trimpath",
		"GONOSUMDB=" + library,
		// A user's private modules could bypass the proxy. An empty variable does not override "go env -w".
		"GOENV=off",
		"GOPRIVATE=",
		"GONOPROXY=",
		"GOSUMDB=" + settings[2],
		"GOWORK=off",
		"GOBIN=" + r.bin,
	}
	return r
}

// pack adds the module in dir to the proxy, and returns its go.mod.
func pack(t *testing.T, dir, version, proxy string) *modfile.File {
	t.Helper()
	text := readFile(t, dir, "go.mod")
	file, err := modfile.Parse("go.mod", text, nil)
	require.NoError(t, err)
	var archive bytes.Buffer
	require.NoError(t, zip.CreateFromDir(&archive, module.Version{Path: file.Module.Mod.Path, Version: version}, dir))

	// A proxy writes each capital as "!" and the small letter.
	escapedPath, err := module.EscapePath(file.Module.Mod.Path)
	require.NoError(t, err)
	escapedVersion, err := module.EscapeVersion(version)
	require.NoError(t, err)
	versions := filepath.Join(proxy, escapedPath, "@v")
	require.NoError(t, os.MkdirAll(versions, 0o755))
	writeFile(t, versions, "list", version+"\n")
	writeFile(t, versions, escapedVersion+".info", fmt.Sprintf(`{"Version":%q}`, version))
	writeFile(t, versions, escapedVersion+".mod", string(text))
	writeFile(t, versions, escapedVersion+".zip", archive.String())
	return file
}

// shell runs commands with additional environment variables.
type shell struct{ env []string }

func (s shell) command(t *testing.T, dir, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), s.env...)
	return cmd
}

// run returns the standard output of a command that must succeed.
func (s shell) run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := s.command(t, dir, name, args...)
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	require.NoError(t, err, "%s\n%s%s", cmd, stdout, &stderr)
	return string(stdout)
}

func fileURL(dir string) string {
	return (&url.URL{Scheme: "file", Path: filepath.ToSlash(dir)}).String()
}

func readFile(t *testing.T, dir, name string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	require.NoError(t, err)
	return text
}

func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
}
