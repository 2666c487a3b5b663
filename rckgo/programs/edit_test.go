package programs

import (
	"fmt"
	"go/parser"
	"go/token"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	kgoPath   = "github.com/twmb/franz-go/pkg/kgo"
	rckgoPath = "example.com/readcommitted/rckgo"
	rccPath   = "example.com/readcommitted/rcconsumer"
)

// edit is a single-line change that a program needs in addition to the new
// import.
type edit struct{ file, old, new string }

// changes holds the number of changed lines in a program.
type changes struct{ imports, others int }

func (c changes) add(more changes) changes {
	return changes{c.imports + more.imports, c.others + more.others}
}

// importLine returns the 0-based index of the line that imports kgo, or -1.
func importLine(source string) (int, error) {
	files := token.NewFileSet()
	parsed, err := parser.ParseFile(files, "", source, parser.ImportsOnly)
	if err != nil {
		return -1, err
	}
	for _, spec := range parsed.Imports {
		if spec.Path.Value == strconv.Quote(kgoPath) {
			return files.Position(spec.Pos()).Line - 1, nil
		}
	}
	return -1, nil
}

// requireKgoOnly fails if the unedited source imports rckgo or rcconsumer.
func requireKgoOnly(t testing.TB, file, source string) {
	t.Helper()
	for _, path := range []string{rckgoPath, rccPath} {
		require.NotContains(t, source, strconv.Quote(path), file)
	}
}

// dropIn replaces the kgo import in source and applies the edits. Each edit must
// match exactly once.
func dropIn(source string, edits []edit) (string, error) {
	at, err := importLine(source)
	if err != nil || at < 0 {
		return source, err
	}
	lines := strings.SplitAfter(source, "\n")
	lines[at] = fmt.Sprintf("\tkgo %q\n", rckgoPath)
	source = strings.Join(lines, "")
	for _, e := range edits {
		if n := strings.Count(source, e.old); n != 1 {
			return "", fmt.Errorf("%q occurs %d times in %s", e.old, n, e.file)
		}
		source = strings.Replace(source, e.old, e.new, 1)
	}
	return source, nil
}

// changedLines returns the original text of each line that differs between the
// two sources.
func changedLines(t testing.TB, before, after string) (changed []string) {
	t.Helper()
	old, edited := strings.Split(before, "\n"), strings.Split(after, "\n")
	require.Len(t, edited, len(old), "line count")
	for i := range old {
		if old[i] != edited[i] {
			changed = append(changed, old[i])
		}
	}
	return changed
}

// requireOnlyListed fails if a changed line is neither the kgo import nor a
// listed edit.
func requireOnlyListed(t testing.TB, file string, changed []string, edits []edit) {
	t.Helper()
	imports := 0
	for _, line := range changed {
		if strings.TrimSpace(line) == strconv.Quote(kgoPath) {
			imports++
			continue
		}
		listed := false
		for _, e := range edits {
			listed = listed || strings.Contains(line, e.old)
		}
		require.True(t, listed, "%s: unexpected change to line: %s", file, line)
	}
	require.Equal(t, 1, imports, "%s: changed imports", file)
	require.Len(t, changed, 1+len(edits), file)
}

func TestDropInChangesOnlyImportAndListedEdits(t *testing.T) {
	const source = `package main

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// "github.com/twmb/franz-go/pkg/kgo" is a path.
func main() { fmt.Println(kgo.NoResetOffset()); use(nil) }
`
	use := edit{file: "main.go", old: "use(nil)", new: "use(1)"}
	after, err := dropIn(source, []edit{use})
	require.NoError(t, err)
	require.Equal(t, []string{
		"\t\"github.com/twmb/franz-go/pkg/kgo\"",
		"func main() { fmt.Println(kgo.NoResetOffset()); use(nil) }",
	}, changedLines(t, source, after))
	require.Contains(t, after, "\n\tkgo \"example.com/readcommitted/rckgo\"\n")
	require.Contains(t, after, "use(1)")

	without := strings.Replace(source, "\t\"github.com/twmb/franz-go/pkg/kgo\"\n", "", 1)
	same, err := dropIn(without, nil)
	require.NoError(t, err)
	require.Equal(t, without, same, "a file that does not import kgo")

	for _, invalid := range []edit{
		{file: "main.go", old: "used(nil)"},
		{file: "main.go", old: "fmt"},
	} {
		_, err := dropIn(source, []edit{invalid})
		require.ErrorContains(t, err, invalid.old+"\" occurs")
	}
}
