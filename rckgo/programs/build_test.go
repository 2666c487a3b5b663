package programs

import (
	"encoding/json"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	_ "example.com/readcommitted/rckgo" // invalidates cached test results when rckgo changes
)

// variant selects the package that a program is built against.
type variant string

const (
	variantKgo   variant = "kgo"
	variantRckgo variant = "rckgo"
)

// binaries holds programs built in both variants.
type binaries struct {
	edited map[string]changes // changed lines by program directory
}

func (b binaries) path(v variant, program string) string {
	return filepath.Join(binDir, string(v), program)
}

// binDir holds the binaries of all tests, in one subdirectory per variant.
// Sharing it lets the go command skip linking a program that is up to date.
var binDir string

func TestMain(m *testing.M) {
	// By default, a program built with -race sleeps for a second before it exits.
	// The tests run over a hundred programs, and each closes its client first.
	if err := os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE")); err != nil {
		log.Fatal(err)
	}
	var err error
	if binDir, err = os.MkdirTemp("", "rckgo-programs-"); err != nil {
		log.Fatal(err)
	}
	m.Run()
	if err := os.RemoveAll(binDir); err != nil {
		log.Fatal(err)
	}
}

// build builds both variants of the programs into binDir. The kgo variant uses
// the sources unchanged, and the rckgo variant overlays the files that import
// kgo. The programs use the race detector if the test does.
func build(t testing.TB, programs ...program) binaries {
	t.Helper()
	var packages []string
	for _, p := range programs {
		packages = append(packages, "./"+p.name)
	}
	slices.Sort(packages)
	packages = slices.Compact(packages)
	b := binaries{edited: map[string]changes{}}
	goBuild(t, variantKgo, packages)
	goBuild(t, variantRckgo, packages, "-overlay", b.overlay(t, programs))
	return b
}

func goBuild(t testing.TB, v variant, packages []string, flags ...string) {
	t.Helper()
	dir := filepath.Join(binDir, string(v))
	// Omitting debug symbols halves the link time.
	args := append([]string{"build", "-ldflags=-s -w", "-o", dir + string(filepath.Separator)}, flags...)
	if raceDetector {
		args = append(args, "-race")
	}
	out, err := exec.CommandContext(t.Context(), "go", append(args, packages...)...).CombinedOutput()
	require.NoError(t, err, "go %s:\n%s", strings.Join(args, " "), out)
}

// overlay writes the edited sources and returns the path of the file for "go
// build -overlay".
func (b binaries) overlay(t testing.TB, programs []program) string {
	t.Helper()
	dir := t.TempDir()
	var overlay struct{ Replace map[string]string }
	overlay.Replace = map[string]string{}
	for _, file := range sources(t) {
		before, err := os.ReadFile(file)
		require.NoError(t, err)
		requireKgoOnly(t, file, string(before))
		edits := editsOf(programs, file)
		after, err := dropIn(string(before), edits)
		require.NoError(t, err, file)
		changed := changedLines(t, string(before), after)
		if len(changed) == 0 {
			continue
		}
		requireOnlyListed(t, file, changed, edits)
		b.edited[programDir(file)] = b.edited[programDir(file)].add(changes{imports: 1, others: len(changed) - 1})
		edited := filepath.Join(dir, strings.ReplaceAll(file, string(filepath.Separator), "-"))
		require.NoError(t, os.WriteFile(edited, []byte(after), 0o600))
		original, err := filepath.Abs(file)
		require.NoError(t, err)
		overlay.Replace[original] = edited
	}
	raw, err := json.Marshal(overlay)
	require.NoError(t, err)
	name := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(name, raw, 0o600))
	return name
}

// sources returns the relative paths of the module's non-test Go files.
func sources(t testing.TB) (files []string) {
	t.Helper()
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
			files = append(files, path)
		}
		return err
	})
	require.NoError(t, err)
	return files
}

// programDir returns the top-level directory of file.
func programDir(file string) string {
	first, _, _ := strings.Cut(filepath.ToSlash(file), "/")
	return first
}

// editsOf returns the edits listed for a file.
func editsOf(programs []program, file string) (edits []edit) {
	for _, p := range programs {
		for _, e := range p.edits {
			if filepath.ToSlash(file) == p.name+"/"+e.file && !slices.Contains(edits, e) {
				edits = append(edits, e)
			}
		}
	}
	return edits
}
