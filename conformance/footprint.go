package conformance

import (
	_ "embed"
	"fmt"
	"strings"
	"sync"

	"example.com/readcommitted/conformance/internal/harness"
)

// Footprint counts the Topics, Partitions, TransactionalIDs and Groups that a scenario
// creates, and the Bytes that it produces. Requests names the APIs that it calls.
type Footprint = harness.Footprint

// footprintsFile holds each scenario's footprint, measured on a cluster that
// supports both transaction versions. TestFootprintsAreKnown generates it.
//
//go:embed footprints.txt
var footprintsFile string

// noRequests denotes an empty request list in footprints.txt.
const noRequests = "-"

var footprints = sync.OnceValue(func() map[string]Footprint {
	out := map[string]Footprint{}
	for line := range strings.Lines(footprintsFile) {
		if strings.HasPrefix(line, "#") || strings.TrimSpace(line) == "" {
			continue
		}
		var id, requests string
		var f Footprint
		if _, err := fmt.Sscan(line, &id, &f.Topics, &f.Partitions, &f.TransactionalIDs, &f.Groups, &f.Bytes, &requests); err != nil {
			panic(fmt.Sprintf("footprints.txt: %q: %v", line, err))
		}
		if requests != noRequests {
			f.Requests = strings.Split(requests, ",")
		}
		out[id] = f
	}
	return out
})

// Footprint returns the scenario's measured footprint. If there is no
// measurement, ok is false and f lists only the APIs that the scenario requires.
func (s *Scenario) Footprint() (f Footprint, ok bool) {
	if f, ok = footprints()[s.ID]; ok {
		return f, true
	}
	f.Requests = []string{"AddPartitionsToTxn", "CreateTopics", "EndTxn", "Fetch", "InitProducerID", "ListOffsets", "Produce"}
	f.Requests = append(f.Requests, s.impl.RequiredAPIs()...)
	return f, false
}
