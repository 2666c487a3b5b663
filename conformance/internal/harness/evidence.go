package harness

import (
	"bytes"
	"compress/gzip"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// Answer is a recorded Fetch response, with the context that a replay
// needs to check it again.
type Answer struct {
	Version     int16     `json:"version"` // Fetch API version
	Isolation   int8      `json:"isolation"`
	FetchOffset int64     `json:"fetch_offset"`
	Broker      int32     `json:"broker"`
	Conn        uint64    `json:"connection"`
	LeaderEpoch int32     `json:"leader_epoch"` // -1 if unknown
	Sent        time.Time `json:"sent"`
	Received    time.Time `json:"received"`

	// Quiet reports whether the partition was idle from Sent to Received. Open
	// lists the transactions that were open throughout that interval.
	Quiet bool              `json:"quiet"`
	Open  []OpenTransaction `json:"open,omitempty"`

	// EarlierHighWatermark is the highest that the leader had reported before, or 0. It shows
	// whether an empty response is at the log's end.
	EarlierHighWatermark int64 `json:"earlier_high_watermark,omitempty"`

	// Body is the gzip-compressed response without its header. It is nil if the
	// response exceeded the limit on the size or number of saved responses.
	Body []byte `json:"body_gzip,omitempty"`
}

// OpenTransaction identifies an open transaction by its producer ID and its
// first offset in a partition.
type OpenTransaction struct {
	ProducerID  int64 `json:"producer_id"`
	FirstOffset int64 `json:"first_offset"`
}

// ListedEnds holds the latest offset that ListOffsets returned for each
// isolation level.
type ListedEnds struct {
	Uncommitted int64 `json:"read_uncommitted"`
	Committed   int64 `json:"read_committed"`
}

// PartitionLog is the content of a partition, read at read_uncommitted when its
// scenario ended.
type PartitionLog struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"log_start_offset"`
	End       int64  `json:"high_watermark"`
	Whole     bool   `json:"whole"`                  // no records are missing from the start of the log
	Batches   []byte `json:"batches_gzip,omitempty"` // gzip-compressed; nil if too large to save

	// Visible replaces Batches if the cluster serves no markers. It holds the acknowledged
	// batches that a read_committed consumer must get, gzip-compressed.
	Visible []byte `json:"visible_batches_gzip,omitempty"`
}

// maxEvidenceBytes limits the compressed size of each response or log in a report.
const maxEvidenceBytes = 1 << 20

// encodeResponse converts a Fetch observation to its report form.
func encodeResponse(v *model.FetchObservation) Answer {
	a := Answer{
		Version: v.Version, Isolation: v.Isolation, FetchOffset: v.FetchOffset, Broker: v.Broker, Conn: v.Conn,
		LeaderEpoch: v.LeaderEpoch, Sent: v.Sent, Received: v.Received, Quiet: v.Quiescent, Body: compress(v.Body),
		EarlierHighWatermark: v.EarlierHighWatermark,
	}
	for _, o := range v.OpenTxns {
		a.Open = append(a.Open, OpenTransaction{o.ProducerID, o.First})
	}
	return a
}

func encodeLog(l *model.Log) PartitionLog {
	var raw []byte
	for i := range l.Batches {
		if visible := l.Outcome(i) == model.Committed || l.Outcome(i) == model.NonTransactional; visible || !l.Produced {
			raw = append(raw, l.Batches[i].Raw...)
		}
	}
	out := PartitionLog{Topic: l.Partition.Topic, Partition: l.Partition.Index, Start: l.Start, End: l.End, Whole: l.Complete}
	if l.Produced {
		out.Visible = compress(raw) // in Batches, data without markers means open transactions
	} else {
		out.Batches = compress(raw)
	}
	return out
}

// compress gzips raw. It returns nil if the result exceeds maxEvidenceBytes.
func compress(raw []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(raw) // writes to a bytes.Buffer cannot fail
	_ = w.Close()
	if b.Len() > maxEvidenceBytes {
		return nil
	}
	return b.Bytes()
}

// encodeResponses converts the findings' responses to their report form. It waits for the end
// of the attempt, because compression would delay the scenario, and most repeated findings are dropped.
func (r *Result) encodeResponses() {
	for i := range r.Findings {
		f := &r.Findings[i]
		for _, v := range f.fetches {
			f.Answers = append(f.Answers, encodeResponse(v))
		}
		f.fetches = nil
	}
}
