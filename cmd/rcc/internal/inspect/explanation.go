package inspect

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/segment"
)

// status is what an offset holds. Its values include those of [segment.Outcome].
type status string

const (
	nonTransactional status = "non_transactional"
	committed        status = "committed"
	aborted          status = "aborted"
	open             status = "open"
	unknown          status = "unknown"
	marker           status = "marker"
	fence            status = "fence"
	compacted        status = "compacted"
	deleted          status = "deleted"
	beyondEnd        status = "beyond_end"
)

func (s status) deliverable() bool { return s == nonTransactional || s == committed }

var reasons = map[status]string{
	nonTransactional: "the record is not part of a transaction",
	committed:        "its transaction was committed",
	aborted:          "its transaction was aborted",
	open:             "its transaction is open at the end of this log",
	unknown:          "the record or its marker may be in a corrupt or missing part of the log",
	marker:           "it holds a control record, which consumers skip",
	fence:            "the broker skips it, presumably as the fence that begins a transaction",
	compacted:        "compaction removed the record",
	deleted:          "it is below the log start; retention or DeleteRecords removed it",
	beyondEnd:        "it is not below the high watermark, so it is not written or not replicated",
}

type explanation struct {
	Schema    string `json:"schema"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Status    status `json:"status"`
	Delivered bool   `json:"delivered"`
	HeldBack  bool   `json:"held_back"`
	Reason    string `json:"reason"`
	Start     int64  `json:"start_offset"`
	// LSO and End are nil if a directory was not read to its end.
	LSO    *int64  `json:"last_stable_offset"`
	End    *int64  `json:"end_offset"`
	Batch  *header `json:"batch"`
	Marker *header `json:"marker"`
	// MarkerMissing means that the status is unknown because of a [segment.MissingMarker].
	MarkerMissing bool `json:"marker_missing,omitempty"`
	// Exposure is set for an aborted record.
	Exposure *exposure `json:"exposure,omitempty"`

	live            bool
	connectionFlags []string
}

// conclude derives the verdict from the status and the LSO.
func (e *explanation) conclude() {
	unstable := e.LSO != nil && e.Offset >= *e.LSO
	e.HeldBack = e.Status == open || e.Status.deliverable() && unstable
	e.Delivered = e.Status.deliverable() && !e.HeldBack
	e.Reason = cmp.Or(e.Reason, reasons[e.Status])
	switch {
	case e.HeldBack && e.Status != open:
		e.Reason += fmt.Sprintf(", but an open transaction holds the LSO at %d", *e.LSO)
	case e.Status == marker && e.Batch.isMarker():
		e.Reason = fmt.Sprintf("it holds the %s of a transaction, which consumers skip", e.Batch.kindText())
	case e.Status == compacted && e.Batch != nil:
		e.Reason += " from its batch"
	case e.Status == deleted && !e.live:
		e.Reason = "it is below the log start; it was deleted, or is in an earlier file"
	case e.Status == beyondEnd && !e.live:
		e.Reason = "it is beyond the end of these files"
	}
}

func (e *explanation) verdict() string {
	switch {
	case e.Exposure != nil:
		return e.Exposure.verdict()
	case e.Delivered:
		return "is delivered"
	case e.HeldBack:
		return "is held back"
	case e.Status == unknown:
		return "has an unknown outcome"
	}
	return "is not delivered"
}

func (e *explanation) text() string {
	name := fmt.Sprintf("%s/%d", escape.Printable(e.Topic), e.Partition)
	text := fmt.Sprintf("%s@%d %s: %s\n", name, e.Offset, e.verdict(), e.Reason) + e.Batch.text("batch") + e.Marker.text("marker") + e.Exposure.text()
	text += fmt.Sprintf("log     start %d", e.Start)
	if e.End != nil {
		text += fmt.Sprintf(", LSO %d, %s %d", *e.LSO, endName(e.live), *e.End)
	}
	if e.HeldBack && e.live {
		words := slices.Concat([]string{name}, e.connectionFlags)
		if name[0] == '-' {
			words = slices.Concat(e.connectionFlags, []string{"--", name})
		}
		text += "\nto find the open transactions, run: rcc txn blocked " + strings.Join(words, " ")
	}
	return text + "\n"
}

// endName avoids calling a directory's end the HW, which is not on disk.
func endName(live bool) string {
	if live {
		return "HW"
	}
	return "end"
}

// header is the header of a batch.
type header struct {
	Kind          string `json:"kind"`
	BaseOffset    int64  `json:"base_offset"`
	LastOffset    int64  `json:"last_offset"`
	Records       int64  `json:"records"`
	Bytes         int64  `json:"bytes"`
	Magic         int8   `json:"magic"`
	Codec         string `json:"compression"`
	ProducerID    int64  `json:"producer_id"`
	ProducerEpoch int16  `json:"producer_epoch"`
	BaseSequence  int32  `json:"base_sequence"`
	LeaderEpoch   int32  `json:"leader_epoch"`
	MaxTimestamp  int64  `json:"max_timestamp"`
	File          string `json:"file,omitempty"`
	Position      *int64 `json:"position,omitempty"`
}

func newHeader(b *segment.Batch) *header {
	codec, _ := b.Codec() // an unknown codec prints as its number
	h := &header{
		Kind: b.Kind.String(), BaseOffset: b.FirstOffset, LastOffset: b.LastOffset(), Records: b.Count, Bytes: int64(len(b.Bytes())),
		Magic: b.Magic(), Codec: codec.String(), ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(),
		BaseSequence: b.BaseSequence(), LeaderEpoch: b.PartitionLeaderEpoch(), MaxTimestamp: b.MaxTimestamp(),
	}
	if b.File != "" {
		h.File = b.File
		h.Position = new(b.Position)
	}
	return h
}

func (h *header) isMarker() bool {
	return h.Kind == abortset.Commit.String() || h.Kind == abortset.Abort.String()
}

func (h *header) kindText() string {
	if h.isMarker() {
		return h.Kind + " marker"
	}
	return h.Kind
}

func (h *header) text(name string) string {
	if h == nil {
		return ""
	}
	const newline = "\n        "
	offsets := fmt.Sprintf("offset %d", h.BaseOffset)
	if h.LastOffset > h.BaseOffset {
		offsets = fmt.Sprintf("offsets %d to %d", h.BaseOffset, h.LastOffset)
	}
	text := fmt.Sprintf("%-8s%s, %s, %s, %s, compression %s", name, h.kindText(), offsets, cli.Plural(h.Records, "record"), cli.FormatBytes(h.Bytes), h.Codec) + newline
	if h.ProducerID >= 0 {
		text += fmt.Sprintf("producer %d, epoch %d, ", h.ProducerID, h.ProducerEpoch)
	}
	if h.BaseSequence >= 0 {
		text += fmt.Sprintf("sequence %d, ", h.BaseSequence)
	}
	text += fmt.Sprintf("leader epoch %d", h.LeaderEpoch)
	if h.MaxTimestamp >= 0 {
		text += ", " + time.UnixMilli(h.MaxTimestamp).UTC().Format(time.RFC3339)
	}
	if h.File != "" {
		text += newline + fmt.Sprintf("%s, byte %d", escape.Printable(filepath.Base(h.File)), *h.Position)
	}
	return text + "\n"
}
