package exporter

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// requireReadiness also requires the exporter to be healthy.
func (f *fixture) requireReadiness(want int, when string) {
	f.t.Helper()
	for path, status := range map[string]int{"/-/healthy": http.StatusOK, "/-/ready": want} {
		w := httptest.NewRecorder()
		f.handler().ServeHTTP(w, httptest.NewRequestWithContext(f.t.Context(), http.MethodGet, path, nil))
		require.Equal(f.t, status, w.Code, "%s %s", path, when)
	}
}

func TestReadyOnlyWhileAScrapeHasData(t *testing.T) {
	withFixture(t, options{}, func(_ *testing.T, f *fixture) {
		f.requireReadiness(http.StatusServiceUnavailable, "before a collection")
		for range 2 {
			f.down.Store(true)
			f.next()
			f.requireReadiness(http.StatusServiceUnavailable, "during an outage")
			f.down.Store(false)
			f.next()
			f.requireReadiness(http.StatusOK, "after an outage")
		}
	})
}

func TestReadinessOfASelection(t *testing.T) {
	for name, tt := range map[string]struct {
		topics []string
		want   int
	}{
		"nothing matches":        {[]string{"x.*"}, http.StatusOK},
		"one topic is missing":   {[]string{"audit", "missing"}, http.StatusOK},
		"every topic is missing": {[]string{"missing"}, http.StatusServiceUnavailable},
	} {
		topics, err := cli.ParsePatterns("", tt.topics)
		require.NoError(t, err)
		withFixture(t, options{topics: topics}, func(_ *testing.T, f *fixture) {
			f.next()
			f.requireReadiness(tt.want, name)
		})
	}
}
