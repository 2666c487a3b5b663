package pass

import (
	"slices"
	"sort"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/catchup"
	"example.com/readcommitted/internal/scanned"
)

const (
	// maxSpans bounds the memory of a partition at about 8 kB. Forgotten offsets are in doubt again.
	maxSpans = 256
	// maxScanSpans keeps one response of many small transactions from displacing all others.
	maxScanSpans = maxSpans / 2
	// noProducer is span.abortedBy for committed data.
	noProducer = -1
)

// Outcomes remembers the certain verdicts of recent scans of one log, so that no later scan must
// search for them again. They are true of every replica, at any fetch offset. The zero value knows
// nothing, and must replace it if the log may have been truncated or recreated.
type Outcomes struct {
	spans []span // in offset order, without overlap

	// doubt is that at offset doubtAt, where a scan has last ended outside the spans. It is true of
	// one replica, because another may still have an abort marker that compaction has removed here.
	doubt   catchup.Doubt
	doubtAt int64
}

// span is a range of offsets whose transactional batches have one outcome. It has no offset gap,
// where another replica might have aborted data.
type span struct {
	first, end int64
	abortedBy  int64 // the producer of all these batches, or noProducer
}

// Aborted reports whether the transactional batch at an offset is known to be aborted.
func (m *Outcomes) Aborted(offset int64) bool {
	sp, ok := m.find(offset)
	return ok && sp.abortedBy != noProducer
}

func (m *Outcomes) find(offset int64) (sp span, ok bool) {
	if i := m.firstAfter(offset); i < len(m.spans) && m.spans[i].first <= offset {
		return m.spans[i], true
	}
	return span{}, false
}

// firstAfter returns the index of the first span that ends above an offset.
func (m *Outcomes) firstAfter(offset int64) int {
	return sort.Search(len(m.spans), func(i int) bool { return m.spans[i].end > offset })
}

// recall corrects the verdicts of one open transaction, and reports whether its outcome is known.
func (m *Outcomes) recall(headers []abortset.Batch, verdicts []abortset.Verdict) (known bool) {
	for _, h := range headers {
		sp, ok := m.find(h.LastOffset)
		switch {
		case !ok || h.Kind != abortset.Transactional:
			// A span also covers the plain batches after its transaction, which say nothing about this one.
		case sp.abortedBy == noProducer:
			return true
		case sp.abortedBy == h.ProducerID:
			// The list has omitted the transaction, so its batches would otherwise be returned.
			for i := range headers {
				if headers[i].Kind == abortset.Transactional {
					verdicts[i] = abortset.Drop
				}
			}
			return true
		}
	}
	return false
}

// remember adds the verdicts of batches. It returns the scratch memory of buf.
func (m *Outcomes) remember(sb *scanned.Batches, buf []span) []span {
	buf = buf[:0]
	if len(sb.Headers) == 0 {
		return buf
	}

	last, extends := m.find(sb.Headers[0].BaseOffset - 1)
	last.end = sb.Headers[0].BaseOffset
	for i := 0; i < len(sb.Headers) && len(buf) < maxScanSpans; i++ {
		h := &sb.Headers[i]
		hasData := h.Kind == abortset.Transactional
		emptied := hasData && sb.Infos[i].Records == 0
		abortedBy := last.abortedBy
		if hasData {
			abortedBy = noProducer
		}
		if sb.Verdicts[i] == abortset.Drop {
			abortedBy = h.ProducerID
		}

		// A span ends at an offset gap, and at a batch that compaction has emptied. Another replica may still have
		// aborted records there, which a committed span would release.
		if extends && h.BaseOffset == last.end && abortedBy == last.abortedBy && !emptied {
			last.end = h.LastOffset + 1
			continue
		}

		if extends {
			buf = append(buf, last)
		}
		last = span{first: h.BaseOffset, end: h.LastOffset + 1, abortedBy: abortedBy}
		extends = hasData && !emptied
	}

	if extends {
		buf = append(buf, last)
	}
	if len(buf) > 0 {
		m.insert(buf)
	}
	return buf
}

// insert replaces the spans that the new ones overlap. It then forgets the most distant ones.
func (m *Outcomes) insert(spans []span) {
	last := &spans[len(spans)-1]
	from, to := m.firstAfter(spans[0].first), m.firstAfter(last.end)
	if to < len(m.spans) && m.spans[to].first <= last.end {
		if rest := &m.spans[to]; rest.abortedBy == last.abortedBy {
			last.end = rest.end
			to++
		} else {
			rest.first = last.end // the binary search in find needs spans without overlap
		}
	}

	before, after := from, len(m.spans)-to
	excess := max(0, before+len(spans)+after-maxSpans)
	dropBefore := min(max((before-after+excess)/2, 0), excess)
	m.spans = slices.Delete(m.spans, len(m.spans)-(excess-dropBefore), len(m.spans))
	m.spans = slices.Delete(m.spans, 0, dropBefore)

	if size := len(m.spans) - (to - from) + len(spans); size > cap(m.spans) { // append would exceed the bound
		m.spans = append(make([]span, 0, min(maxSpans, 2*size)), m.spans...)
	}
	m.spans = slices.Replace(m.spans, from-dropBefore, to-dropBefore, spans...)
}

// rememberDoubt records the doubt at the end of a scan. Within the spans, the next scan needs none. The doubt at
// their end is kept instead, or a read after a seek back would search again from there.
func (m *Outcomes) rememberDoubt(doubt catchup.Doubt, at int64) {
	if _, known := m.find(at); !known {
		m.doubt = doubt
		m.doubtAt = at
	}
}
