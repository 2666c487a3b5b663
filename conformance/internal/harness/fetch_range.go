package harness

import (
	"cmp"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// harmless reports whether an error code says nothing against the way in which was
// asked: it passes with time, a right is missing, or the log holds what older
// versions cannot carry (KIP-110).
func harmless(code int16) bool {
	return wire.IsRetriable(code) || refusal(code) == ReasonNotAuthorized ||
		code == kerr.UnsupportedCompressionType.Code || code == kerr.UnsupportedForMessageFormat.Code
}

// MaxLaggingFetches is how often an ordinary fetch has to show data that another way
// to read does not, before that counts as never. Counting looks instead of
// seconds is fair to clusters that are slow with both.
const MaxLaggingFetches = 20

// LongMaxWait is how long a Fetch may wait after one that came back empty although
// there is something: storage may need longer than a short wait.
const LongMaxWait = 500 * time.Millisecond

// KeepsUpWithFetch calls advance until it gets past an offset, and reports whether it
// did before ordinary fetches had shown data at the offset often enough.
func (t *T) KeepsUpWithFetch(p model.Partition, offset int64, isolation int8, advance func() bool) bool {
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for shown := 0; !advance(); {
		switch wide := t.Fetch(p, offset, FetchSpec{Isolation: isolation, MaxWait: LongMaxWait}); {
		case len(wide.Batches) > 0:
			if shown++; shown == MaxLaggingFetches {
				return false
			}
		case time.Now().After(deadline):
			what := "nothing"
			if wide.ErrorCode != 0 {
				what = wire.ErrorName(wide.ErrorCode)
			}
			t.Inconclusivef("reading %s at isolation level %d: %s at offset %d", p, isolation, what, offset)
		}
		t.Sleep(wire.RetryBackoff, "data at an offset of "+p.String())
	}
	return true
}

// FetchNonEmpty is fetch, again until the answer holds batches. ok is false if
// ordinary fetches do and this one never does.
func (t *T) FetchNonEmpty(p model.Partition, offset int64, spec FetchSpec) (a FetchResult, ok bool) {
	return t.filledInside(p, offset, offset, spec)
}

// filledInside is filled from inside a batch, where ordinary fetches from its
// base offset show that there is something. An error in place of batches counts
// as none; one that came and went leaves the script undecided.
func (t *T) filledInside(p model.Partition, base, offset int64, spec FetchSpec) (a FetchResult, ok bool) {
	refused := ""
	ok = t.KeepsUpWithFetch(p, base, spec.Isolation, func() bool {
		a = t.tryFetch(p, offset, spec)
		if a.absent || a.ErrorCode != 0 {
			refused = a.DescribeEmpty()
			if harmless(a.ErrorCode) {
				t.InconclusiveCausef(CauseOfCode(a.ErrorCode), "reading %s at %d: %s", p, offset, refused)
			}
		}
		if a.ParseErr != nil {
			t.StopCorrupt(p, a)
		}
		spec.MaxWait = LongMaxWait
		return len(a.Batches) > 0
	})
	if ok && refused != "" {
		t.Inconclusivef("reading %s at %d: %s, and then batches", p, offset, refused)
	}
	return a, ok
}

// FetchVisible is committed, again until the answer holds batches where it has to: the
// log has a record to give from the offset on, below the last stable offset that
// the answer itself tells. Storage may need longer than a short wait, and what is
// empty proves no list.
func (t *T) FetchVisible(p model.Partition, offset, record int64) FetchResult {
	a := t.FetchCommitted(p, offset)
	if len(a.Batches) > 0 || a.ErrorCode != 0 || a.ParseErr != nil || a.LastStableOffset <= record {
		return a
	}
	a, ok := t.FetchNonEmpty(p, offset, FetchSpec{Isolation: model.ReadCommitted, MaxWait: LongMaxWait})
	if !ok {
		t.Inconclusivef("reading %s at %d: %s", p, offset, a.DescribeEmpty())
	}
	return a
}

// FetchRange are those of a reader that fetches its way from an offset to
// another, exclusive; each holds batches. A reader who gets stuck is a finding
// and ends the script.
func (t *T) FetchRange(p model.Partition, from, to int64, spec FetchSpec) []FetchResult {
	return t.FetchRangeMidBatch(p, from, from, to, spec)
}

// FetchRangeMidBatch is answers of a reader that begins inside a batch with a base
// offset.
func (t *T) FetchRangeMidBatch(p model.Partition, base, from, to int64, spec FetchSpec) []FetchResult {
	var out []FetchResult
	for from < to {
		a, ok := t.filledInside(p, base, from, spec)
		if !ok || a.End() <= from {
			t.Expect(false, p, from, fmt.Sprintf("%s in v%d with a limit of %d bytes: a batch", a.DescribeRequest(), a.Version, cmp.Or(spec.PartitionMaxBytes, defaultPartitionMaxBytes)),
				a.DescribeEmpty()+", where ordinary fetches get one")
			t.Stop(Inconclusive, "the reader cannot get past an offset")
		}
		out = append(out, a)
		from = a.End()
		base = from
	}
	return out
}

// BatchesOf are the batches of consecutive answers.
func BatchesOf(answers []FetchResult) []model.Batch {
	var out []model.Batch
	for _, a := range answers {
		out = append(out, a.Batches...)
	}
	return out
}

// AbortedTxnsOf are the entries of consecutive answers, each once.
func AbortedTxnsOf(answers []FetchResult) []model.AbortedTxn {
	var out []model.AbortedTxn
	seen := map[model.AbortedTxn]bool{}
	for _, a := range answers {
		for _, e := range a.AbortedTxns {
			if !seen[e] {
				seen[e] = true
				out = append(out, e)
			}
		}
	}
	return out
}

// WantBatches asserts that batches read one way are those of the log up to an
// offset, exclusive: the same ranges, producers, epochs and kinds. A broker may
// keep from readers at read_committed what no application gets: aborted batches
// and markers.
func (t *T) WantBatches(l *model.Log, to int64, isolation int8, how string, got []model.Batch) {
	how = fmt.Sprintf("%s at isolation level %d", how, isolation)
	for i := range l.Batches {
		want := &l.Batches[i]
		if want.Last >= to {
			break
		}
		if len(got) > 0 && SameBatch(want, &got[0]) {
			got = got[1:]
			continue
		}
		if fate := l.Outcome(i); isolation == model.ReadCommitted && (fate == model.Aborted || fate == model.Control) {
			continue
		}
		observed := "none"
		if len(got) > 0 {
			observed = FormatBatch(&got[0])
		}
		t.Expect(false, l.Partition, want.Base, how+": "+FormatBatch(want), observed)
		return
	}
	if len(got) > 0 {
		t.Expect(false, l.Partition, got[0].Base, how+": no more batches", FormatBatch(&got[0]))
	}
}

// SameBatch compares what decides over a batch's visibility.
func SameBatch(a, b *model.Batch) bool {
	return a.Base == b.Base && a.Last == b.Last && a.ProducerID == b.ProducerID && a.Epoch == b.Epoch &&
		a.Kind == b.Kind && a.Transactional() == b.Transactional()
}

// FormatBatch is a batch in a line of evidence.
func FormatBatch(b *model.Batch) string {
	kind := b.Kind.String()
	if !b.Control() && b.Transactional() {
		kind = "transactional " + kind
	}
	return fmt.Sprintf("batch %d..%d %s pid %d/%d", b.Base, b.Last, kind, b.ProducerID, b.Epoch)
}
