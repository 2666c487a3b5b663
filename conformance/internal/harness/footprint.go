package harness

import (
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// Footprint describes the resources that a scenario creates and the APIs that it
// calls.
type Footprint struct {
	Topics           int      `json:"topics"`
	Partitions       int      `json:"partitions"`
	TransactionalIDs int      `json:"transactional_ids"`
	Groups           int      `json:"groups"`
	Bytes            int64    `json:"bytes"` // total size of the produced record batches
	Requests         []string `json:"requests,omitempty"`
}

// Add merges o into f.
func (f *Footprint) Add(o Footprint) {
	f.Topics += o.Topics
	f.Partitions += o.Partitions
	f.TransactionalIDs += o.TransactionalIDs
	f.Groups += o.Groups
	f.Bytes += o.Bytes
	f.Requests = slices.Compact(slices.Sorted(slices.Values(slices.Concat(f.Requests, o.Requests))))
}

// footprintRecorder derives a Footprint from a scenario's requests.
type footprintRecorder struct {
	mu       sync.Mutex
	topics   map[string]int32 // partition count by topic
	ids      map[string]bool
	groups   map[string]bool
	bytes    int64
	requests map[string]bool
}

func newFootprintRecorder() *footprintRecorder {
	return &footprintRecorder{topics: map[string]int32{}, ids: map[string]bool{}, groups: map[string]bool{}, requests: map[string]bool{}}
}

// record adds one request to the footprint.
func (s *footprintRecorder) record(e *wire.Exchange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests[requestName(e.Request)] = true
	switch req := e.Request.(type) {
	case *kmsg.CreateTopicsRequest:
		for _, t := range req.Topics {
			s.topics[t.Topic] = t.NumPartitions
		}
	case *kmsg.InitProducerIDRequest:
		if req.TransactionalID != nil {
			s.ids[*req.TransactionalID] = true
		}
	case *kmsg.ProduceRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				s.bytes += int64(len(p.Records))
			}
		}
	case *kmsg.OffsetCommitRequest:
		s.groups[req.Group] = true
	case *kmsg.TxnOffsetCommitRequest:
		s.groups[req.Group] = true
	case *kmsg.AddOffsetsToTxnRequest:
		s.groups[req.Group] = true
	case *kmsg.ShareGroupHeartbeatRequest:
		s.groups[req.GroupID] = true
	case *kmsg.JoinGroupRequest:
		s.groups[req.Group] = true
	}
}

func (s *footprintRecorder) footprint() Footprint {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := Footprint{
		Topics: len(s.topics), TransactionalIDs: len(s.ids), Groups: len(s.groups),
		Bytes: s.bytes, Requests: slices.Sorted(maps.Keys(s.requests)),
	}
	for _, partitions := range s.topics {
		f.Partitions += int(partitions)
	}
	return f
}
