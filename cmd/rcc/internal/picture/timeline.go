// Package picture draws the transactions in a partition as a timeline.
//
// A [Builder] collects records and markers into a [Timeline], which can be
// encoded as JSON or drawn with [Render]. For logs of any size, a [Folder] counts
// them into a [Chart], which is drawn as text or SVG.
//
// The package does not access the clock, the terminal or a broker, so its output is
// deterministic.
package picture

// TimelineSchema identifies the JSON schema of [Timeline]. Within a major
// version, fields are only added.
const TimelineSchema = "readcommitted.timeline/1"

// State is the transaction outcome of a [Bar]. Its values are part of the JSON
// schema.
type State string

// Bar states. Plain denotes non-transactional records. Other denotes a control
// record that is neither a commit nor an abort marker and does not end a
// transaction.
const (
	Plain     State = "plain"
	Committed State = "committed"
	Aborted   State = "aborted"
	Open      State = "open"
	Other     State = "other"
	Unknown   State = "unknown" // the marker may have been lost
)

// Span is an inclusive range of offsets.
type Span struct {
	First int64 `json:"first_offset"`
	Last  int64 `json:"last_offset"`
}

// Bar is one transaction, or all non-transactional records.
type Bar struct {
	State State `json:"state"`
	// Data holds the offsets of the bar's records as ascending, non-adjacent
	// spans. Offsets between spans belong to other bars or are gaps in the log.
	Data []Span `json:"data,omitempty"`
	// MarkerOffset is the offset of the control record, or -1 if there is none.
	MarkerOffset int64 `json:"marker_offset"`
}

// Row is one line of a timeline: a transactional producer, or all
// non-transactional records.
type Row struct {
	Name string `json:"name"`
	// ProducerID is -1 for the row of non-transactional records.
	ProducerID int64 `json:"producer_id"`
	Bars       []Bar `json:"bars"`
}

// Mark is a labelled offset, such as the LSO, a consumer position or a committed
// offset.
type Mark struct {
	Name   string `json:"name"`
	Offset int64  `json:"offset"`
}

// Timeline is one partition over a range of offsets.
type Timeline struct {
	Schema    string `json:"schema"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// StartOffset (inclusive) and EndOffset (exclusive) delimit the range to draw.
	StartOffset int64  `json:"start_offset"`
	EndOffset   int64  `json:"end_offset"`
	Rows        []Row  `json:"rows"`
	Marks       []Mark `json:"marks,omitempty"`
}
