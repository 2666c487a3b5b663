package offline

import (
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"os"

	"github.com/spf13/cobra"

	"example.com/readcommitted/internal/codec"
	"example.com/readcommitted/segment"
)

func (s *session) dumpCommand() *cobra.Command {
	d := &dumper{session: s}
	return &cobra.Command{
		Use:   "dump PATH...",
		Short: "print batch headers, markers and transaction index entries",
		Long: `Print each batch header on disk, then the entries of the .txnindex files. No
record data is printed. A PATH may also be a .txnindex file.`,
		Example: "  rcc segment dump orders-0/00000000000000000000.log",
		RunE: func(cmd *cobra.Command, args []string) error {
			return s.eachLog(cmd.Context(), args, job{log: d.log, index: d.indexFile, harmless: ^segment.Unreadable, allReplicas: true})
		},
	}
}

type dumper struct {
	*session
	file string // of the last line
}

type heading string

func (h heading) String() string { return string(h) + ":" }

// printIn starts the text of each file with its name.
func (d *dumper) printIn(file string, l line) error {
	if file != d.file && !d.WantJSON() {
		d.file = file
		_ = d.print(heading(file)) // the next write repeats the error
	}
	return d.print(l)
}

func (d *dumper) log(ctx context.Context, l *segment.Log) (segment.Summary, error) {
	_, err := l.Scan(ctx, segment.Visitor{Problem: d.problems.Report, Batch: func(b *segment.Batch, _ *segment.Transaction) error {
		return d.printIn(b.File, newBatchLine(b))
	}})
	if err == nil {
		err = d.index(l.Index())
	}
	return segment.Summary{}, err // a dump states no outcomes
}

func (d *dumper) indexFile(path string) error {
	if _, err := os.Stat(path); err != nil {
		return err
	}
	return d.index(segment.ReadIndex(path))
}

func (d *dumper) index(entries iter.Seq2[segment.IndexEntry, *segment.Problem]) error {
	for e, problem := range entries {
		if problem != nil {
			d.problems.Report(*problem)
			continue
		}
		l := indexLine{typed("txnindex"), location{e.File, e.Position}, e.ProducerID, e.FirstOffset, e.LastOffset, e.LastStableOffset}
		if err := d.printIn(e.File, l); err != nil {
			return err
		}
	}
	return nil
}

type location struct {
	File     string `json:"file"`
	Position int64  `json:"position"`
}

type indexLine struct {
	lineType
	location
	ProducerID       int64 `json:"producer_id"`
	FirstOffset      int64 `json:"first_offset"`
	LastOffset       int64 `json:"last_offset"`
	LastStableOffset int64 `json:"last_stable_offset"`
}

func (l indexLine) String() string {
	return fmt.Sprintf("  producer=%d first_offset=%d last_offset=%d lso=%d", l.ProducerID, l.FirstOffset, l.LastOffset, l.LastStableOffset)
}

type batchLine struct {
	lineType
	location
	BaseOffset    int64  `json:"base_offset"`
	LastOffset    int64  `json:"last_offset"`
	Records       int64  `json:"records"`
	Size          int    `json:"size"`
	Magic         int8   `json:"magic"`
	Codec         string `json:"codec"`
	CRC           uint32 `json:"crc"`
	ProducerID    int64  `json:"producer_id"`
	ProducerEpoch int16  `json:"producer_epoch"`
	BaseSequence  int32  `json:"base_sequence"`
	LeaderEpoch   int32  `json:"leader_epoch"`
	MaxTimestamp  int64  `json:"max_timestamp"`
	LogAppendTime bool   `json:"log_append_time"`
	Transactional bool   `json:"transactional"`
	Control       bool   `json:"control"`

	DeleteHorizon    int64  `json:"delete_horizon,omitempty"`
	Marker           string `json:"marker,omitempty"`
	CoordinatorEpoch *int32 `json:"coordinator_epoch,omitempty"`

	kind string
}

var decompressor = codec.New()

func newBatchLine(b *segment.Batch) batchLine {
	compression, _ := b.Codec() // an unknown one prints as its number
	crcAt := 17
	if b.Magic() < 2 {
		crcAt = 12
	}
	l := batchLine{
		lineType: typed("batch"), location: location{b.File, b.Position}, kind: b.Kind.String(),
		BaseOffset: b.FirstOffset, LastOffset: b.LastOffset(), Records: b.Count,
		Size: len(b.Bytes()), Magic: b.Magic(), Codec: compression.String(), CRC: binary.BigEndian.Uint32(b.Bytes()[crcAt:]),
		ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(), BaseSequence: b.BaseSequence(), LeaderEpoch: b.PartitionLeaderEpoch(),
		MaxTimestamp: b.MaxTimestamp(), LogAppendTime: b.IsLogAppendTime(), Transactional: b.IsTransactional(), Control: b.IsControl(),
	}
	if b.HasDeleteHorizon() {
		l.DeleteHorizon = b.BaseTimestamp()
	}
	if c, ok, _ := b.Control(decompressor, 0); ok { // the scan has decoded it
		l.Marker = c.Type.String()
		l.CoordinatorEpoch = &c.CoordinatorEpoch
	}
	return l
}

func (l batchLine) String() string {
	text := fmt.Sprintf("  %d-%d %s records=%d producer=%d epoch=%d sequence=%d leader_epoch=%d timestamp=%d codec=%s position=%d size=%d",
		l.BaseOffset, l.LastOffset, l.kind, l.Records, l.ProducerID, l.ProducerEpoch, l.BaseSequence, l.LeaderEpoch, l.MaxTimestamp, l.Codec, l.Position, l.Size)
	if l.CoordinatorEpoch != nil {
		text += fmt.Sprint(" coordinator_epoch=", *l.CoordinatorEpoch)
	}
	if l.DeleteHorizon != 0 {
		text += fmt.Sprint(" delete_horizon=", l.DeleteHorizon)
	}
	return text
}
