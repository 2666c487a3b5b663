package exporter

import (
	"io"
	"net/http"
	"slices"

	"example.com/readcommitted/cmd/rcc/internal/lag"
)

// serveHealthy does not depend on Kafka, because a restart would not end an outage.
func serveHealthy(w http.ResponseWriter, _ *http.Request) {
	_, _ = io.WriteString(w, "healthy\n") // the client has gone
}

func (e *exporter) serveReady(w http.ResponseWriter, _ *http.Request) {
	if !e.latest.Load().hasData {
		http.Error(w, "not ready: /metrics has no data from Kafka", http.StatusServiceUnavailable)
		return
	}
	_, _ = io.WriteString(w, "ready\n") // the client has gone
}

// hasData reports whether c knows a row or a partition, or that the selection is empty.
func (c *collection) hasData() bool {
	return len(c.failures) == 0 ||
		slices.ContainsFunc(c.Rows, func(r *lag.Row) bool { return r.Err() == nil }) ||
		slices.ContainsFunc(c.partitions, func(p partitionState) bool { return p.Err == nil })
}
