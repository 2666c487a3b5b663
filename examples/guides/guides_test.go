package guides

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")
	// A placeholder stands for the one code block that contains its text.
	placeholder = regexp.MustCompile(`(?m)^\s*// guide: (.*)\n`)
)

// Each template in testdata is a test that must use every code block of its guide.
func TestCodeBlocksOfAGuideWorkTogether(t *testing.T) {
	for _, guide := range []string{"../../docs/worker.md", "../../docs/consumer.md", "../../docs/table.md", "../../docs/exactly-once.md"} {
		name := strings.TrimSuffix(filepath.Base(guide), ".md")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			source := filepath.Join(t.TempDir(), "combined_test.go")
			require.NoError(t, os.WriteFile(source, []byte(combine(t, read(t, guide), read(t, "testdata/"+name+".go.txt"))), 0o600))

			inPackage, err := filepath.Abs("combined_test.go")
			require.NoError(t, err)
			overlay, err := json.Marshal(struct{ Replace map[string]string }{map[string]string{inPackage: source}})
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(source+".json", overlay, 0o600))

			output, err := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-v", "-overlay", source+".json", "-run", "^TestCombined$", ".").CombinedOutput()
			require.NoError(t, err, "%s", output)
			require.Contains(t, string(output), "--- PASS: TestCombined")
		})
	}
}

func read(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

func combine(t *testing.T, guide, template string) string {
	var blocks []string
	for _, match := range goBlock.FindAllStringSubmatch(guide, -1) {
		blocks = append(blocks, match[1])
	}
	program := placeholder.ReplaceAllStringFunc(template, func(line string) string {
		text := placeholder.FindStringSubmatch(line)[1]
		found := slices.DeleteFunc(slices.Clone(blocks), func(block string) bool { return !strings.Contains(block, text) })
		require.Len(t, found, 1, "code blocks with %q", text)
		return found[0]
	})
	for _, block := range blocks {
		require.True(t, strings.Contains(program, block), "the template lacks:\n%s", block)
	}
	return program
}
