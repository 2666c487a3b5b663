package rcconsumer_test

import (
	"os"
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
