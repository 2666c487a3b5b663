package rcconsumer_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDevelopmentGuideShowsTheWalkthrough(t *testing.T) {
	source, err := os.ReadFile("walkthrough_test.go")
	require.NoError(t, err)
	_, test, found := strings.Cut(string(source), "shows the rest of this file.\n\n")
	require.True(t, found, "the marker is missing")

	guide, err := os.ReadFile("../docs/development.md")
	require.NoError(t, err)
	require.Contains(t, string(guide), "```go\n"+test+"```\n")
}

func TestPackageCommentShowsCodeThatIsRun(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return strings.ReplaceAll(string(text), "\t", "")
	}
	examples := read("example_guide_test.go")
	packageComment := strings.ReplaceAll(read("doc.go"), "\n//", "\n")
	program := regexp.MustCompile(`(?s)func printOrders.*?\n}\n\n `).FindString(packageComment)
	require.NotEmpty(t, program)
	require.Contains(t, examples, strings.TrimSpace(program))
}
