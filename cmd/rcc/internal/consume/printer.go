package consume

import (
	"io"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/recordfmt"
)

// FlushBytes is the amount of buffered output that triggers a write.
const FlushBytes = 64 << 10

// printer buffers formatted records and tracks which ones were written
// completely. A group read commits only those, even if the disk fills up during a
// write.
type printer struct {
	out     io.Writer
	format  recordfmt.Append
	buf     []byte
	pending []pendingRecord // records in buf, in order; flushed before the next poll
}

// pendingRecord is a record that is buffered but not yet written.
type pendingRecord struct {
	p      *partitionState
	record *kgo.Record
	end    int // index in buf after the record's last byte
}

// add buffers a record and flushes if the buffer is full.
func (w *printer) add(p *partitionState, f *kgo.FetchPartition, record *kgo.Record) error {
	w.buf = w.format(w.buf, f, record)
	w.pending = append(w.pending, pendingRecord{p: p, record: record, end: len(w.buf)})
	if len(w.buf) < FlushBytes {
		return nil
	}
	return w.flush()
}

// flush writes the buffer. After a write error, only completely written records
// are considered printed, and the rest are discarded.
func (w *printer) flush() error {
	var n int
	var err error
	if len(w.buf) > 0 {
		n, err = w.out.Write(w.buf)
	}
	for _, pending := range w.pending {
		if err == nil || pending.end <= n {
			pending.p.recordPrinted(pending.record)
		}
	}
	clear(w.pending) // release the records for garbage collection
	w.buf = w.buf[:0]
	w.pending = w.pending[:0]
	if err != nil {
		return &cli.OutputError{Err: err}
	}
	return nil
}

func (p *partitionState) recordPrinted(record *kgo.Record) {
	p.written = record.Offset + 1
	if record.Attrs.IsControl() {
		p.markers++
		return
	}
	p.printed++
	// The consumer identifies a record's log by the address of its Topic string.
	p.last.Topic = record.Topic
	p.last.Partition = record.Partition
	p.last.Offset = record.Offset
	p.last.LeaderEpoch = record.LeaderEpoch
	p.unmarked = true
}
