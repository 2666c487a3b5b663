// Package result defines the result file of a comparison.
package result

import (
	"encoding/json"
	"os"
	"time"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/workload"
)

// File holds every measurement of a comparison.
type File struct {
	Command string   `json:"command"`
	Date    string   `json:"date"`
	Machine string   `json:"machine"`
	Broker  string   `json:"broker"`
	Skipped []string `json:"skipped,omitempty"`
	Rows    []Row    `json:"rows"`
	Txns    []Txn    `json:"transactions,omitempty"`
}

// Row holds the measurements of a workload.
type Row struct {
	Name    string           `json:"name"`
	Title   string           `json:"title"`
	Mode    job.Mode         `json:"mode"`
	Network workload.Network `json:"network,omitempty"`
	Base    string           `json:"base,omitempty"` // the row that a scaling row enlarges
	Cells   []Cell           `json:"cells"`
}

// AnyHeap is the HeapMiB of a client to which the live heap does not apply.
const AnyHeap = -1

// Cell holds a client's runs, one for each round.
type Cell struct {
	Client   string       `json:"client"`
	Baseline string       `json:"baseline"`
	HeapMiB  int          `json:"heap_mib"`
	Runs     []job.Report `json:"runs"`
}

// Cell returns a client's cell, which has no runs if it was not measured.
func (r Row) Cell(client string, heapMiB int) Cell {
	for _, c := range r.Cells {
		if c.Client == client && (c.HeapMiB == heapMiB || c.HeapMiB == AnyHeap) {
			return c
		}
	}
	return Cell{}
}

// Txn holds a client's delivery latencies for transactions of one duration.
type Txn struct {
	Duration      time.Duration   `json:"duration_ns"`
	Client        string          `json:"client"`
	ReadCommitted bool            `json:"read_committed"`
	FromProduce   []time.Duration `json:"from_produce_ns"`
	FromEnd       []time.Duration `json:"from_end_txn_ns"` // negative if delivered before EndTxn
}

// Load reads a result file.
func Load(path string) (f File, err error) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	return f, err
}

// Save writes a result file.
func (f File) Save(path string) error {
	text, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
