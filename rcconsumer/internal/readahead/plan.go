package readahead

import (
	"cmp"
	"slices"

	"example.com/readcommitted/internal/markerwait"
)

// Kind says why a range is needed. A lower kind is more urgent.
type Kind uint8

// The kinds.
const (
	Gap   Kind = iota // a later range is already in flight or cached
	Exact             // it starts where the known data ends, so it overlaps nothing
	Guess             // it starts where a range in flight is expected to end
)

// Range is one Fetch of a partition.
type Range struct {
	Kind     Kind
	Offset   int64 // the fetch offset
	MaxBytes int64

	// extent has only the expected First and End until done is set.
	extent Extent
	done   bool
	// sample is like extent, but begins where the batches probably do. It serves only for estimates.
	sample Extent
	edges  Edges

	position int64 // at the time of the request
	// unconfirmed is set if the response begins with a gap that no second request has been sent for.
	unconfirmed bool
	confirms    *Range // the range for whose gap this is the second request, or nil
}

func newRange(kind Kind, offset, maxBytes int64, expected Extent) *Range {
	return &Range{Kind: kind, Offset: offset, MaxBytes: maxBytes, extent: expected, sample: expected}
}

// extendTo records that no batch lies between an offset and the range.
func (r *Range) extendTo(offset int64) { r.extent.First = min(r.extent.First, offset) }

// follow extends r to the end of another range, if they are adjacent.
func (r *Range) follow(previous *Range) {
	if previous != nil && previous.edges.precedes(&r.edges) {
		r.extendTo(previous.extent.End)
	}
}

// Blocks reports whether later ranges cannot be used before r, which starts at position.
func (r *Range) Blocks(position int64) bool { return r.Kind == Gap && r.extent.First == position }

// Confirms reports whether r is a result of Plan.Confirmation.
func (r *Range) Confirms() bool { return r.confirms != nil }

// Extent returns the extent of the response.
func (r *Range) Extent() Extent { return r.extent }

// Plan holds the ranges of one partition that are in flight or cached. Offsets do not tell
// sizes, so ranges may turn out to overlap or to leave gaps. It is not safe for concurrent use.
type Plan struct {
	ranges []*Range // ordered by extent.First
	sample Extent   // of the data just before the position; never empty
	taken  *Range   // the latest result of Take, or nil

	confirmsGaps bool
	// guessesBoundaries is set if the latest response began with a sparse batch and truncated none. A guess inside
	// a batch would then prove nothing about the start of that batch.
	guessesBoundaries bool

	// sparsest has the fewest bytes per offset among the recent responses. Where records vary in
	// size, guesses are spaced by it: one that falls short leaves a gap for another request, but
	// one that overlaps is fetched twice.
	sparsest Extent
	// age is the bytes received since a response was about as sparse.
	age int64

	// regular is set if the latest response had batches of the same size as the one before.
	regular bool
	latest  Extent
}

const (
	// Data varies if it has this many times the bytes per offset of the sparsest.
	varyingFactor = 2
	// sparsestRanges is the age, in responses of the latest size, at which sparsest is forgotten.
	sparsestRanges = 32
)

// NewPlan returns a plan for data that resembles sample, which must not be empty.
func NewPlan(sample Extent) Plan { return Plan{sample: sample, sparsest: sample} }

// ConfirmGaps has the gap at the start of a range confirmed before its use; see [markerwait.MayHaveJumped].
func (p *Plan) ConfirmGaps() { p.confirmsGaps = true }

// Len returns the number of ranges.
func (p *Plan) Len() int { return len(p.ranges) }

// Estimate returns the bytes in a number of offsets near the position.
func (p *Plan) Estimate(offsets int64) int64 { return p.sample.Estimate(offsets) }

// Next returns the first missing range of about size bytes in [position, end), or nil. The
// caller passes it to Add if it sends it.
func (p *Plan) Next(position, end, size int64) *Range {
	r := p.Confirmation(position)
	if r == nil {
		r = p.firstMissing(position, end, size)
	}
	if r != nil {
		r.position = position
	}
	return r
}

// Confirmation is like Next, but returns only a request for one batch that confirms the gap before a cached range.
func (p *Plan) Confirmation(position int64) *Range {
	for _, r := range p.ranges {
		if !r.unconfirmed || r.extent.First <= r.Offset {
			continue
		}
		// The gap matters only if the position will stand at its start. A guess usually overlaps the range before it.
		if r.Offset == position || slices.ContainsFunc(p.ranges, func(before *Range) bool { return before.done && before.extent.End == r.Offset }) {
			confirmation := newRange(Gap, r.Offset, r.edges.bytes, Extent{First: r.Offset, End: r.extent.First})
			confirmation.confirms = r
			return confirmation
		}
	}
	return nil
}

func (p *Plan) firstMissing(position, end, size int64) *Range {
	from, kind, sample := position, Exact, p.sample
	for _, r := range p.ranges {
		// A range in flight may start a batch earlier than expected.
		if r.extent.First > from && ((r.done && kind == Exact) || r.sample.First-from > sample.offsetsOf(1)) {
			spacing := p.spacing(sample)
			if kind == Exact { // the gap shows that dense data goes on, so a second request may share it
				spacing = sample
			}
			next := p.cut(from, r.extent.First, size, kind, sample, spacing)
			next.Kind = Gap
			return next
		}
		if r.extent.End <= from {
			// Earlier ranges cover this one. Going back to its end would request their offsets twice.
			continue
		}
		from = r.extent.End
		kind = Guess
		if r.done {
			kind = Exact
			sample = r.sample
		}
	}
	if from >= end {
		return nil
	}
	return p.cut(from, end, size, kind, sample, p.spacing(sample))
}

// spacing returns the extent by which to guess offsets after sample.
func (p *Plan) spacing(sample Extent) Extent {
	if p.varies(sample) {
		return p.sparsest
	}
	return sample
}

// cut returns the first range in [from, limit). It spans a whole number of batches like those
// in spacing, so that ranges of equal batches neither overlap nor leave gaps.
func (p *Plan) cut(from, limit, size int64, kind Kind, sample, spacing Extent) *Range {
	span := spacing.offsetsOf(max(1, (size+spacing.BatchBytes()/4)/spacing.BatchBytes()))
	if limit-from <= span+span/8 { // the rest is not worth a request
		span = limit - from
	}
	offset := from
	if kind == Guess && !p.guessesBoundaries { // the middle of a batch tolerates an error in both directions
		offset += min(spacing.offsetsOf(1), span) / 2
	}
	// A range that falls short costs a round trip, so it asks for a little more.
	expected := sample.Estimate(span)
	if p.varies(sample) {
		expected = min(expected, max(size, sample.BatchBytes()))
	}
	margin := expected / 64
	if !p.regular {
		margin += min(sample.BatchBytes(), size/16)
	}
	return newRange(kind, offset, expected+margin, Extent{First: from, End: from + span})
}

// Varies reports whether the records near the position are much larger than other recent ones.
// Guesses then leave gaps.
func (p *Plan) Varies() bool { return p.varies(p.sample) }

func (p *Plan) varies(e Extent) bool { return e.density() > varyingFactor*p.sparsest.density() }

// Add records that r is in flight.
func (p *Plan) Add(r *Range) {
	if r.confirms != nil {
		r.confirms.unconfirmed = false
	}
	p.ranges = append(p.ranges, r)
	p.sort()
}

// Complete records the response to r, which must not be empty.
func (p *Plan) Complete(r *Range, e Extent, edges Edges) {
	r.extent = e
	r.sample = e
	r.edges = edges
	r.done = true
	if edges.sparse && edges.base >= r.position { // a batch that begins below a known boundary has been rebuilt
		r.sample.First = min(e.First, edges.base)
	}

	p.checkGap(r)
	r.follow(p.taken)
	for _, other := range p.ranges {
		r.follow(other)
		other.follow(r)
	}
	p.sort()

	if r.confirms == nil { // one batch is no sample
		p.guessesBoundaries = edges.sparse && edges.truncated == batchID{}
		p.addSample(r.sample)
	}
}

// checkGap keeps a range from covering the gap at its start, until a later request has shown that gap too.
func (p *Plan) checkGap(r *Range) {
	if !p.confirmsGaps || !markerwait.MayHaveJumped(r.Offset, r.edges.start) {
		return
	}

	r.extent.First = r.edges.start
	switch {
	case r.confirms == nil:
		// A Fetch that races with the cleaner can jump over records. If one at 92 begins at 123, using it at 92 could
		// skip them.
		r.unconfirmed = true
	case r.edges.start < r.confirms.edges.start:
		// The first response has jumped over records. Its batches can still be used once the position reaches them.
		r.extendTo(r.Offset)
	default:
		// The second response has found nothing in the gap either, so the first is valid from its fetch offset on.
		r.confirms.extendTo(r.Offset)
	}
}

func (p *Plan) addSample(e Extent) {
	p.regular = e.resembles(p.latest)
	p.latest = e
	p.age += e.Bytes
	switch {
	case e.Bytes < p.sparsest.Bytes/4: // too small to be evidence, like a few markers
	case e.density() <= p.sparsest.density(), p.age > sparsestRanges*max(e.Bytes, p.sparsest.Bytes):
		// Sparse data that has long ended must be forgotten, or guesses would stay too far apart.
		p.sparsest = e
		p.age = 0
	case !p.varies(e):
		p.age = 0
	}
}

func (p *Plan) sort() {
	slices.SortStableFunc(p.ranges, func(a, b *Range) int { return cmp.Compare(a.extent.First, b.extent.First) })
}

// Take removes and returns a cached range that is a valid response at position, or nil.
func (p *Plan) Take(position int64) *Range {
	// A scan takes missing offsets for compacted ones. At position 100, a range from 120 on would skip 20 records in
	// silence.
	r := p.remove(func(r *Range) bool { return r.extent.First <= position && position < r.extent.End })
	if r != nil {
		p.sample = r.sample
		p.taken = r
	}
	return r
}

// TakeUseless removes and returns a cached range that the position has passed, or that lies
// over distance bytes ahead of it because records have become larger. It returns nil if there
// is none.
func (p *Plan) TakeUseless(position, distance int64) *Range {
	return p.remove(func(r *Range) bool {
		// A range that waits for the confirmation of a long gap must stay, or it would be requested again and again.
		return r.extent.End <= position || p.sparsest.Estimate(min(r.extent.First, r.sample.First)-position) > distance
	})
}

func (p *Plan) remove(match func(*Range) bool) *Range {
	i := slices.IndexFunc(p.ranges, func(r *Range) bool { return r.done && match(r) })
	if i < 0 {
		return nil
	}
	r := p.ranges[i]
	p.ranges = slices.Delete(p.ranges, i, i+1)
	return r
}
