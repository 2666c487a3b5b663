package picture

import "strconv"

// Builder builds a [Timeline] from the records and markers of one partition,
// which must be added in offset order. Use [NewBuilder] to create one.
type Builder struct {
	timeline Timeline
	names    map[int64]string
	rows     map[int64]int // producer ID to index in timeline.Rows
	open     map[int64]int // producer ID to index of its open bar
}

// plainRow is the key of the row for non-transactional records. Idempotent
// producers share this row although they have producer IDs, because their
// records need no marker.
const plainRow = -1

// NewBuilder returns a builder for a timeline that starts at offset start.
func NewBuilder(topic string, partition int32, start int64) *Builder {
	return &Builder{
		timeline: Timeline{
			Schema: TimelineSchema, Topic: topic, Partition: partition,
			StartOffset: start, EndOffset: start,
		},
		names: make(map[int64]string),
		rows:  make(map[int64]int),
		open:  make(map[int64]int),
	}
}

// Name sets the label of a producer's row, for example to its transactional ID.
// It may be called before or after the producer's records are added.
func (b *Builder) Name(producerID int64, name string) {
	b.names[producerID] = name
	if i, ok := b.rows[producerID]; ok {
		b.timeline.Rows[i].Name = name
	}
}

// Record adds one data record.
func (b *Builder) Record(offset, producerID int64, transactional bool) {
	b.advance(offset)
	if !transactional {
		row := b.row(plainRow)
		if len(row.Bars) == 0 {
			row.Bars = append(row.Bars, Bar{State: Plain, MarkerOffset: -1})
		}
		row.Bars[0].add(offset)
		return
	}
	row := b.row(producerID)
	i, ok := b.open[producerID]
	if !ok {
		i = len(row.Bars)
		row.Bars = append(row.Bars, Bar{State: Open, MarkerOffset: -1})
		b.open[producerID] = i
	}
	row.Bars[i].add(offset)
}

// Marker adds one control record. Type 0 aborts the producer's open transaction
// and type 1 commits it. Other types leave it open.
func (b *Builder) Marker(offset, producerID int64, controlType int16) {
	b.advance(offset)
	row := b.row(producerID)
	state := Other
	switch controlType {
	case 0:
		state = Aborted
	case 1:
		state = Committed
	}
	i, ok := b.open[producerID]
	if !ok || state == Other {
		row.Bars = append(row.Bars, Bar{State: state, MarkerOffset: offset})
		return
	}
	row.Bars[i].State = state
	row.Bars[i].MarkerOffset = offset
	delete(b.open, producerID)
}

// Timeline returns the timeline with the given marks, extended to at least
// offset end (exclusive). The builder must not be used afterwards.
func (b *Builder) Timeline(end int64, marks ...Mark) Timeline {
	if end > b.timeline.EndOffset {
		b.timeline.EndOffset = end
	}
	b.timeline.Marks = marks
	return b.timeline
}

func (b *Builder) advance(offset int64) {
	if offset >= b.timeline.EndOffset {
		b.timeline.EndOffset = offset + 1
	}
}

// row returns a producer's row, valid until the next call.
func (b *Builder) row(producerID int64) *Row {
	i, ok := b.rows[producerID]
	if !ok {
		i = len(b.timeline.Rows)
		b.rows[producerID] = i
		b.timeline.Rows = append(b.timeline.Rows, Row{Name: b.name(producerID), ProducerID: producerID})
	}
	return &b.timeline.Rows[i]
}

func (b *Builder) name(producerID int64) string {
	if name, ok := b.names[producerID]; ok {
		return name
	}
	if producerID == plainRow {
		return "plain"
	}
	return "producer " + strconv.FormatInt(producerID, 10)
}

func (b *Bar) add(offset int64) {
	if n := len(b.Data); n > 0 && b.Data[n-1].Last == offset-1 {
		b.Data[n-1].Last = offset
		return
	}
	b.Data = append(b.Data, Span{First: offset, Last: offset})
}
