package harness

import (
	"cmp"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// isInconclusiveFetchError reports whether an error is no evidence against the fetch under test:
// a retriable error, a missing ACL, or data that older Fetch versions cannot
// carry (KIP-110).
func isInconclusiveFetchError(code int16) bool {
	return wire.IsRetriable(code) || skipReasonOf(code) == ReasonNotAuthorized ||
		code == kerr.UnsupportedCompressionType.Code || code == kerr.UnsupportedForMessageFormat.Code
}

// MaxLaggingFetches is the number of ordinary fetches that must return data
// before a read that returns none is considered stuck. Unlike a timeout, a count
// does not penalize uniformly slow clusters.
const MaxLaggingFetches = 20

// LongMaxWait is the max wait for retrying an unexpectedly empty Fetch. It
// allows for slow storage.
const LongMaxWait = 500 * time.Millisecond

// KeepsUpWithFetch calls advance until it returns true. It gives up and returns
// false once MaxLaggingFetches ordinary fetches have returned data at offset.
func (t *T) KeepsUpWithFetch(p model.Partition, offset int64, isolation int8, advance func() bool) bool {
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for shown := 0; !advance(); {
		switch wide := t.Fetch(p, offset, FetchSpec{Isolation: isolation, MaxWait: LongMaxWait}); {
		case len(wide.Batches) > 0:
			shown++
			if shown == MaxLaggingFetches {
				return false
			}
		case t.Overdue(wide.Sent, deadline):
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

// FetchNonEmpty repeats Fetch until the response has batches. ok is false if
// only ordinary fetches return any.
func (t *T) FetchNonEmpty(p model.Partition, offset int64, spec FetchSpec) (a FetchResult, ok bool) {
	return t.fetchNonEmptyMidBatch(p, offset, offset, spec)
}

// fetchNonEmptyMidBatch is like FetchNonEmpty for an offset inside a batch; the ordinary
// fetches start at base. An error response is treated as empty. An error
// followed by batches makes the scenario inconclusive.
func (t *T) fetchNonEmptyMidBatch(p model.Partition, base, offset int64, spec FetchSpec) (a FetchResult, ok bool) {
	refused := ""
	ok = t.KeepsUpWithFetch(p, base, spec.Isolation, func() bool {
		a = t.tryFetch(p, offset, spec)
		if a.absent || a.ErrorCode != 0 {
			refused = a.DescribeEmpty()
			if isInconclusiveFetchError(a.ErrorCode) {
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

// FetchVisible is like FetchCommitted but retries an empty response whose LSO is
// above record, the offset of a visible record. Slow storage can cause such a
// response, and its aborted transactions cannot be verified.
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

// FetchRange fetches [from, to) and returns the non-empty responses. If fetching
// gets stuck, it reports a finding and stops the scenario.
func (t *T) FetchRange(p model.Partition, from, to int64, spec FetchSpec) []FetchResult {
	return t.FetchRangeMidBatch(p, from, from, to, spec)
}

// FetchRangeMidBatch is like FetchRange for a start offset inside the batch that
// begins at base.
func (t *T) FetchRangeMidBatch(p model.Partition, base, from, to int64, spec FetchSpec) []FetchResult {
	var out []FetchResult
	for from < to {
		a, ok := t.fetchNonEmptyMidBatch(p, base, from, spec)
		if !ok || a.End() <= from {
			t.Expect(false, p, from, fmt.Sprintf("%s in v%d with a limit of %d bytes: a batch", a.DescribeRequest(), a.Version, cmp.Or(spec.PartitionMaxBytes, defaultPartitionMaxBytes)),
				a.DescribeEmpty()+", although ordinary fetches return a batch")
			t.Stop(Inconclusive, "fetching is stuck at one offset")
		}
		out = append(out, a)
		from = a.End()
		base = from
	}
	return out
}

// BatchesOf concatenates the batches of consecutive responses.
func BatchesOf(results []FetchResult) []model.Batch {
	var out []model.Batch
	for _, a := range results {
		out = append(out, a.Batches...)
	}
	return out
}

// AbortedTxnsOf returns the distinct aborted transactions of the responses.
func AbortedTxnsOf(results []FetchResult) []model.AbortedTxn {
	var out []model.AbortedTxn
	seen := map[model.AbortedTxn]bool{}
	for _, a := range results {
		for _, e := range a.AbortedTxns {
			if !seen[e] {
				seen[e] = true
				out = append(out, e)
			}
		}
	}
	return out
}

// WantBatches asserts that got matches the log's batches below offset to in
// offset range, producer, epoch and kind. At read_committed a broker may omit
// aborted batches and markers, which applications never see.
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
		if outcome := l.Outcome(i); isolation == model.ReadCommitted && (outcome == model.Aborted || outcome == model.Control) {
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

// SameBatch compares the batch fields that determine visibility.
func SameBatch(a, b *model.Batch) bool {
	return a.Base == b.Base && a.Last == b.Last && a.ProducerID == b.ProducerID && a.Epoch == b.Epoch &&
		a.Kind == b.Kind && a.Transactional() == b.Transactional()
}

// FormatBatch formats a batch for use in a finding.
func FormatBatch(b *model.Batch) string {
	kind := b.Kind.String()
	if !b.Control() && b.Transactional() {
		kind = "transactional " + kind
	}
	return fmt.Sprintf("batch %d..%d %s pid %d/%d", b.Base, b.Last, kind, b.ProducerID, b.Epoch)
}
