package picture

import (
	"cmp"
	"slices"
	"strconv"
)

// MaxRows is the number of producers that a [Folder] tells apart. Later producers
// get a row only for an open transaction.
const MaxRows = 500

// Folder builds a [Chart] from records and markers in offset order, and ignores
// those outside its range. Its memory grows only with the open transactions.
type Folder struct {
	chart         Chart
	page          page
	rows          int
	plain, others *Lane
	producers     []*Lane // in order of appearance
	byID          map[int64]*Lane
	pending       map[int64][]piece // by producer ID
}

// piece is the records of a transaction in one column.
type piece struct{ first, records int64 }

// NewFolder returns a folder for a chart whose name, range and marks are set. The
// result has at most cols columns, and rows for that many producers.
func NewFolder(c Chart, cols, rows int) *Folder {
	c.Scale = 1
	c.Lanes = []*Lane{}
	for unit := int64(1); columns(c.StartOffset, c.EndOffset, c.Scale) > int64(cols); c.Scale += max(1, unit/2) {
		if c.Scale/10 == unit {
			unit = c.Scale
		}
	}
	return &Folder{
		chart: c, page: c.page(), rows: rows, plain: c.newLane("plain", plainRow), others: c.newLane("(others)", otherRow),
		byID: make(map[int64]*Lane), pending: make(map[int64][]piece),
	}
}

// Splits reports whether a column or the chart begins or ends within a span.
func (f *Folder) Splits(s Span) bool { return f.column(s.First) != f.column(s.Last) }

// column returns -1 before the chart, and the number of columns after it.
func (f *Folder) column(offset int64) int {
	if offset < f.chart.StartOffset {
		return -1
	}
	return f.page.column(offset)
}

// Add adds a record for each offset of s. The state is Plain, Other, or Open for
// records that wait for [Folder.End].
func (f *Folder) Add(s Span, producerID int64, state State) {
	for first, last := max(s.First, f.chart.StartOffset), min(s.Last, f.chart.EndOffset-1); first <= last; {
		col := f.column(first)
		n := min(last-first+1, f.chart.Scale-first%f.chart.Scale)
		switch pieces := f.pending[producerID]; {
		case state != Open:
			*f.plain.Cells[col].count(state) += n
		case len(pieces) > 0 && f.column(pieces[len(pieces)-1].first) == col:
			pieces[len(pieces)-1].records += n
		default:
			f.pending[producerID] = append(pieces, piece{first, n})
		}
		first += n
	}
}

// Pending reports whether records wait for [Folder.End].
func (f *Folder) Pending() bool { return len(f.pending) > 0 }

// End sets the outcome of a producer's transaction. marker is an offset or -1. Open
// transactions must be ended last, oldest first.
func (f *Folder) End(producerID int64, outcome State, marker int64) {
	pieces := f.pending[producerID]
	end := f.column(marker)
	hasMarker := 0 <= end && end < f.page.cols
	if len(pieces) == 0 && !hasMarker {
		return
	}
	delete(f.pending, producerID)
	l := f.lane(producerID, outcome)
	if hasMarker && outcome == Aborted {
		l.Cells[end].Aborts++
	} else if hasMarker {
		l.Cells[end].Commits++
	}
	if len(pieces) == 0 {
		return
	}
	for _, p := range pieces {
		*l.Cells[f.column(p.first)].count(outcome) += p.records
	}
	if outcome == Open {
		l.openAt(pieces[0].first)
		end = f.page.cols
	}
	for col := f.column(pieces[0].first); col < end && l != f.others; col++ {
		l.Cells[col].spanned = true
	}
}

func (f *Folder) lane(producerID int64, outcome State) *Lane {
	limit := MaxRows
	if outcome == Open {
		limit += f.rows
	}
	if f.byID[producerID] == nil && len(f.producers) < limit {
		l := f.chart.newLane("producer "+strconv.FormatInt(producerID, 10), producerID)
		f.byID[producerID] = l
		f.producers = append(f.producers, l)
	}
	return cmp.Or(f.byID[producerID], f.others)
}

// Chart returns the chart. The oldest open transactions get rows first, and then the
// producers with the most records. The folder must not be used afterwards.
func (f *Folder) Chart() *Chart {
	ranked := slices.SortedStableFunc(slices.Values(f.producers), func(a, b *Lane) int {
		return cmp.Or(cmp.Compare(uint64(a.OpenOffset), uint64(b.OpenOffset)), cmp.Compare(b.total().records(), a.total().records()))
	})
	for _, l := range ranked[min(f.rows, len(ranked)):] {
		f.others.merge(l)
		l.Cells = nil
	}
	c := f.chart
	for _, l := range slices.Concat([]*Lane{f.plain}, f.producers, []*Lane{f.others}) {
		if total := *l.total(); total != (Cell{}) {
			c.Lanes = append(c.Lanes, l)
			c.Total.add(total)
		}
	}
	return &c
}
