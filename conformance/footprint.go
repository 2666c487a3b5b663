package conformance

import (
	_ "embed"
	"fmt"
	"strings"
	"sync"
)

// Footprint is what a scenario makes on a cluster and asks of it.
type Footprint struct {
	Topics           int      `json:"topics"`
	Partitions       int      `json:"partitions"`
	TransactionalIDs int      `json:"transactional_ids"`
	Groups           int      `json:"groups"`
	Bytes            int64    `json:"bytes"` // of record batches sent
	Requests         []string `json:"requests,omitempty"`
}

// footprintsFile holds what each scenario made when it was measured, on a
// cluster that has both levels. TestFootprintsAreKnown writes it.
//
//go:embed footprints.txt
var footprintsFile string

// noRequests stands for none in that file.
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

// Footprint is what the scenario makes, as it was measured. Without a measure,
// ok is false, and only requests are named that it cannot do without.
func (s *Scenario) Footprint() (f Footprint, ok bool) {
	if f, ok = footprints()[s.ID]; ok {
		return f, true
	}
	f.Requests = []string{"AddPartitionsToTxn", "CreateTopics", "EndTxn", "Fetch", "InitProducerID", "ListOffsets", "Produce"}
	f.Requests = append(f.Requests, s.impl.RequiredAPIs()...)
	return f, false
}
