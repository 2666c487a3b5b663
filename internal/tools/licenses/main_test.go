package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// enterProgram changes to a program that links one package of the module example.org/dep.
// That module also has the given files, and each contains "terms of" and its name.
func enterProgram(t *testing.T, names ...string) {
	files := fstest.MapFS{
		"go.mod":                 {Data: []byte("module program\ngo 1.26.0\nrequire example.org/dep v1.0.0\nreplace example.org/dep => ./dep\n")},
		"main.go":                {Data: []byte("package main\nimport _ \"example.org/dep/used/inner\"\nfunc main() {}\n")},
		"dep/go.mod":             {Data: []byte("module example.org/dep\n")},
		"dep/used/inner/code.go": {Data: []byte("package inner\n")},
	}
	for _, name := range names {
		files["dep/"+name] = &fstest.MapFile{Data: []byte("terms of " + name + "\n")}
	}
	t.Setenv("GOWORK", "off")
	t.Chdir(t.TempDir())
	require.NoError(t, os.CopyFS(".", files))
}

func TestWritesTheFilesThatCoverLinkedPackages(t *testing.T) {
	covering := []string{"LICENSE.txt", "NOTICE", "PATENTS", "used/COPYING"}
	enterProgram(t, append(covering, "unused/LICENSE", "license.go")...)
	require.NoError(t, writeLicenses(".", "out"))

	text, err := os.ReadFile("out")
	require.NoError(t, err)
	require.Contains(t, string(text), "==== Go: LICENSE ====\n\nCopyright")
	for _, name := range covering {
		require.Contains(t, string(text), "==== example.org/dep v1.0.0: "+name+" ====\n\nterms of "+name+"\n")
	}
	require.NotContains(t, string(text), "unused")
	require.NotContains(t, string(text), "license.go")
}

func TestFailsForAModuleWithoutLicence(t *testing.T) {
	enterProgram(t, "NOTICE")
	require.ErrorContains(t, writeLicenses(".", "out"), "example.org/dep v1.0.0 has no licence file")
	require.NoFileExists(t, "out")
}

func TestGoNeedsNoLicenceInItsRoot(t *testing.T) {
	enterProgram(t, "LICENSE")
	output, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	require.NoError(t, err)
	packaged := t.TempDir()
	for _, name := range []string{"VERSION", "pkg", "src"} {
		require.NoError(t, os.Symlink(filepath.Join(strings.TrimSpace(string(output)), name), filepath.Join(packaged, name)))
	}
	t.Setenv("GOROOT", packaged)
	require.NoError(t, writeLicenses(".", "out"))

	text, err := os.ReadFile("out")
	require.NoError(t, err)
	require.Regexp(t, "==== Go: LICENSE ====\n\nCopyright .* The Go Authors", string(text))
}
