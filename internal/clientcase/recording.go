package clientcase

import (
	"compress/gzip"
	"embed"
	"encoding/json"
	"fmt"
	"slices"
)

//go:embed recordings/*.json.gz
var recordings embed.FS

// Recording is a broker's responses for one case.
type Recording struct {
	Kafka      string      `json:"kafka"` // the broker's version
	Partitions []Partition `json:"partitions"`
}

// Partition is the recording of one partition. Its log starts at offset 0.
type Partition struct {
	// Phases has the partition before the "/" of the script, if there is one, and at the end. All
	// partitions of a recording have the same number.
	Phases []Snapshot `json:"phases"`
	// Committed and Aborted hold the offsets of all records in the last phase, in ascending order.
	// They come from the script and the values that compaction has left, not from a filter.
	Committed []int64 `json:"committed"`
	Aborted   []int64 `json:"aborted"`
	// Log is a diagram of the last phase, in the notation of rcc check.
	Log string `json:"log"`
}

// Snapshot holds the response to a Fetch at every offset of an idle partition.
type Snapshot struct {
	LastStableOffset int64            `json:"last_stable_offset"`
	HighWatermark    int64            `json:"high_watermark"`
	Batches          map[int64][]byte `json:"batches"` // by base offset
	// Responses is indexed by isolation level, then by fetch offset. It has one for each offset
	// below that level's end.
	Responses [2][]Response `json:"responses"`
}

// Response is a partition in a Fetch response. A recorded one has no size limit.
type Response struct {
	Batches []int64              `json:"batches"` // base offsets; never empty in a recording
	Aborted []AbortedTransaction `json:"aborted"` // in Kafka's order; nil if the array was null
	// Limited has the list for each size limit: Limited[i] is that of a response whose last byte is
	// in Batches[i]. Only an [Omission] case has it, at read_committed.
	Limited [][]AbortedTransaction `json:"limited,omitempty"`
}

// Limit returns a response as it is under a size limit: its whole batches, and its list.
func (s *Snapshot) Limit(r Response, bytes int) Response {
	limited := Response{Aborted: r.Aborted}
	for i := 0; i < len(r.Batches) && bytes > 0; i++ {
		if r.Limited != nil {
			limited.Aborted = r.Limited[i]
		}
		bytes -= len(s.Batches[r.Batches[i]])
		if bytes >= 0 {
			limited.Batches = r.Batches[:i+1]
		}
	}
	return limited
}

// Omits reports whether a limited response has data of a transaction that only the response
// without a limit lists.
func (r Response) Omits(unlimited Response) bool {
	return len(r.Batches) > 0 && slices.ContainsFunc(unlimited.Aborted, func(a AbortedTransaction) bool {
		return a.FirstOffset <= r.Batches[len(r.Batches)-1] && !slices.Contains(r.Aborted, a)
	})
}

// AbortedTransaction is an element of a response's abortedTransactions.
type AbortedTransaction struct {
	ProducerID  int64 `json:"producer_id"`
	FirstOffset int64 `json:"first_offset"`
}

// Recording loads the case's embedded recording.
func (c *Case) Recording() (*Recording, error) {
	f, err := recordings.Open("recordings/" + c.Name + ".json.gz")
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // an embedded file
	unzipped, err := gzip.NewReader(f)
	if err != nil {
		return nil, fmt.Errorf("recording of %s: %w", c.Name, err)
	}
	var r Recording
	if err := json.NewDecoder(unzipped).Decode(&r); err != nil {
		return nil, fmt.Errorf("recording of %s: %w", c.Name, err)
	}
	return &r, nil
}

// Record identifies a record.
type Record struct {
	Partition int32
	Offset    int64
}

// Token returns the text that identifies the record in a program's output: RCC17Z for offset 17,
// and RCC2P17Z if that is in partition 2. The record's value is JSON with the token as its "id".
func (r Record) Token() string {
	if r.Partition == 0 {
		return fmt.Sprintf("RCC%dZ", r.Offset)
	}
	return fmt.Sprintf("RCC%dP%dZ", r.Partition, r.Offset)
}
