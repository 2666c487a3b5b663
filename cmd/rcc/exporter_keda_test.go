package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// kedaQueries returns the queries that promtool tests: for IsolateKeys, and for ordinary groups.
func kedaQueries(t *testing.T) (long, short string) {
	t.Helper()
	text, err := os.ReadFile("alerts/keda_test.yml")
	require.NoError(t, err)
	var file struct {
		Tests []struct {
			Queries []struct{ Expr string } `yaml:"promql_expr_test"`
		}
	}
	require.NoError(t, yaml.Unmarshal(text, &file))
	queries := slices.Compact(file.Tests[0].Queries)
	require.Len(t, queries, 2)
	return queries[0].Expr, queries[1].Expr
}

func TestManualHasTheTestedKEDAQueries(t *testing.T) {
	manual, err := os.ReadFile("alerts/keda.md")
	require.NoError(t, err)
	unindent := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	long, short := kedaQueries(t)
	require.Contains(t, unindent(string(manual)), "query: | "+unindent(short)+" threshold:")
	require.Contains(t, unindent(string(manual)), "query: | "+unindent(long)+" ```")
}
