package programs

import (
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	_ "example.com/readcommitted/rckgo" // what programs are built with: cached results go with it
)

// variant selects the package that a program is built against.
type variant string

const (
	variantKgo   variant = "kgo"
	variantRckgo variant = "rckgo"
)

// binaries holds programs built in both variants.
type binaries struct {
	dirs   map[variant]string
	edited map[string]changes // changed lines by program directory
}

func (b binaries) path(v variant, program string) string {
	return filepath.Join(b.dirs[v], program)
}

// build builds the programs in both forms, with one call of the go command for
// each. The folders' files are compiled as they are for kgo; for rckgo an
// overlay replaces those that import kgo. They have the race detector in them if
// the test has. Nothing is left behind.
func build(t testing.TB, programs ...program) binaries {
	t.Helper()
	var packages []string
	for _, p := range programs {
		packages = append(packages, "./"+p.name)
	}
	slices.Sort(packages)
	packages = slices.Compact(packages)
	b := binaries{dirs: map[variant]string{}, edited: map[string]changes{}}
	b.dirs[variantKgo] = goBuild(t, packages)
	b.dirs[variantRckgo] = goBuild(t, packages, "-overlay", b.overlay(t, programs))
	return b
}

func goBuild(t testing.TB, packages []string, flags ...string) string {
	t.Helper()
	dir := t.TempDir()
	// Omitting debug symbols halves the link time.
	args := append([]string{"build", "-ldflags=-s -w", "-o", dir + string(filepath.Separator)}, flags...)
	if raceDetector {
		args = append(args, "-race")
	}
	out, err := exec.CommandContext(t.Context(), "go", append(args, packages...)...).CombinedOutput()
	require.NoError(t, err, "go %s:\n%s", strings.Join(args, " "), out)
	return dir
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
