package batchtest

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// ErrorClass is the kind of error that a consumer must report.
type ErrorClass string

// Error classes. A truncated batch at the end of a response is not an error.
const (
	NoError     ErrorClass = ""
	Corrupt     ErrorClass = "corrupt"     // invalid data
	Unsupported ErrorClass = "unsupported" // unknown magic byte or codec
	TooLarge    ErrorClass = "toolarge"    // decompresses to more than Limit
)

// Anomaly is an expected inconsistency between the list of aborted transactions
// and the log. Kind is "missing", "contradicted" or "duplicate".
type Anomaly struct {
	Kind       string
	ProducerID int64
}

// EpochUnstated is the Epoch of a scenario without an epoch directive.
const EpochUnstated int32 = -2

// Scenario is one fetched partition and the expected result of consuming it. Its
// slices are shared and must not be modified. Offset slices are nil if no
// records are delivered.
type Scenario struct {
	Name string // file name without .txt
	Doc  string // description, with a public source

	Fetch   int64                                                // fetch offset
	Limit   int32                                                // maximum decompressed batch size, or 0 for no limit
	Records []byte                                               // records field of the response
	Aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction // in wire order; nil means null

	LogStartOffset, LastStableOffset, HighWatermark int64

	Visible    []int64    // offsets delivered under read_committed
	Next       int64      // next fetch offset
	ErrClass   ErrorClass // error reported after Visible
	ErrBase    int64      // base offset of the failing batch
	Anomalies  []Anomaly  // unordered; read_committed only
	Epoch      int32      // leader epoch of the last consumed batch, -1 if unknown, or EpochUnstated
	Timestamps []int64    // timestamps of Visible in milliseconds, or nil if unspecified

	Uncommitted         []int64 // offsets delivered under read_uncommitted
	UncommittedNext     int64
	UncommittedErrClass ErrorClass
	UncommittedErrBase  int64

	// The reason why kgo.ProcessFetchPartition returns a different result at each
	// isolation level, or empty if it agrees.
	KgoDiffers, KgoDiffersUncommitted string

	log  Log
	sent map[int64]Record
}

// Load parses every .txt file in the root of fsys, sorted by name. Errors
// include the file and line.
func Load(fsys fs.FS) ([]Scenario, error) {
	names, err := fs.Glob(fsys, "*.txt")
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, errors.New("no scenario files")
	}
	scenarios := make([]Scenario, len(names))
	errs := make([]error, len(names))
	for i, name := range names {
		text, err := fs.ReadFile(fsys, name)
		if err != nil {
			return nil, err
		}
		scenarios[i], errs[i] = Parse(name, string(text))
	}
	return scenarios, errors.Join(errs...)
}

// Parse parses one scenario and names it after file.
func Parse(file, text string) (Scenario, error) {
	p := parser{
		Scenario: Scenario{
			Name:    strings.TrimSuffix(path.Base(file), ".txt"),
			Aborted: Aborted(),
			Epoch:   EpochUnstated,
		},
		seen: map[string]bool{},
	}
	for n, line := range strings.Split(text, "\n") {
		if err := p.line(strings.TrimSpace(line)); err != nil {
			return Scenario{}, fmt.Errorf("%s:%d: %w", file, n+1, err)
		}
	}
	if err := p.finish(); err != nil {
		return Scenario{}, fmt.Errorf("%s: %w", file, err)
	}
	return p.Scenario, nil
}

// Partition returns the scenario as a Fetch response partition.
func (s *Scenario) Partition() *kmsg.FetchResponseTopicPartition {
	p := s.log.Partition(s.Aborted)
	p.HighWatermark = s.HighWatermark
	p.LastStableOffset = s.LastStableOffset
	p.LogStartOffset = s.LogStartOffset
	return p
}

// Sent returns the record at offset as a consumer must decode it, and whether it
// exists. If several records share the offset, it returns the first.
func (s *Scenario) Sent(offset int64) (Record, bool) {
	r, ok := s.sent[offset]
	return r, ok
}
