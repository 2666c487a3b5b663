package main

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// labelValues matches Grafana's query for the values of a variable.
var labelValues = regexp.MustCompile(`^label_values\((.+), (\w+)\)$`)

// dashboardQueries returns the PromQL of the dashboard's variables and panels, with a group
// and a topic of the job rcc selected.
func dashboardQueries(t *testing.T, group, topic string) (queries []string) {
	t.Helper()
	text, err := os.ReadFile("dashboards/exporter.json")
	require.NoError(t, err)
	var dashboard struct {
		Templating struct {
			List []struct{ Type, Query string }
		}
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	selected := strings.NewReplacer("$job", "rcc", "$group", group, "$topic", topic).Replace(string(text))
	require.NoError(t, json.Unmarshal([]byte(selected), &dashboard))
	for _, variable := range dashboard.Templating.List {
		if variable.Type == "query" {
			parts := labelValues.FindStringSubmatch(variable.Query)
			require.NotNil(t, parts, variable.Query)
			// vector(0) matches the series that lack the label.
			queries = append(queries, fmt.Sprintf("%s unless on (%s) vector(0)", parts[1], parts[2]))
		}
	}
	require.NotEmpty(t, dashboard.Panels)
	for _, panel := range dashboard.Panels {
		require.NotEmpty(t, panel.Targets, panel.Title)
		for _, target := range panel.Targets {
			queries = append(queries, target.Expr)
		}
	}
	return queries
}
