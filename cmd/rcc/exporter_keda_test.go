package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// kedaQuery returns the query that promtool tests.
func kedaQuery(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("alerts/keda_test.yml")
	require.NoError(t, err)
	var file struct {
		Tests []struct {
			Queries []struct{ Expr string } `yaml:"promql_expr_test"`
		}
	}
	require.NoError(t, yaml.Unmarshal(text, &file))
	return file.Tests[0].Queries[0].Expr
}

func TestManualHasTheTestedKEDAQuery(t *testing.T) {
	manual, err := os.ReadFile("../../docs/exporter.md")
	require.NoError(t, err)
	unindent := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	require.Contains(t, unindent(string(manual)), "query: | "+unindent(kedaQuery(t))+" threshold:")
}
