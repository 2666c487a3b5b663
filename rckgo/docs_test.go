package rckgo_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMigrationGuideListsRejectedOptions(t *testing.T) {
	var want []string
	for name, o := range options() {
		if o.handling == refused || o.handling == replaced {
			want = append(want, name)
		}
	}
	require.NotEmpty(t, want)

	guide, err := os.ReadFile("../docs/migrating-from-kgo.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(guide), "## Rejected options")
	require.True(t, found, "the section is missing")
	section, _, _ = strings.Cut(section, "\n## ")

	firstCell, code := regexp.MustCompile(`(?m)^\|[^|]*`), regexp.MustCompile("`([^`]+)`")
	var got []string
	for _, cell := range firstCell.FindAllString(section, -1) {
		for _, match := range code.FindAllStringSubmatch(cell, -1) {
			got = append(got, match[1])
		}
	}
	require.ElementsMatch(t, want, got)
}
