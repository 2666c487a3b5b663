package clients

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// logLayout is a log layout that consumers tend to mishandle.
type logLayout struct {
	partitions int
	// write produces the log. If the log ends with open transactions or aborted
	// records, write returns a function that ends any open transactions. Otherwise
	// it returns nil.
	write func(t *harness.T, ps []model.Partition) (finish func())
}

// logLayouts lists the layouts of C-01 and C-02.
var logLayouts = []logLayout{
	{1, interleavedTxns},
	{1, oneProducerManyTxns},
	{1, everyCodec},
	{1, openTail},
	{1, abortedTail},
	{1, emptyTxns},
	{3, severalPartitions},
	{1, distantMarkers},
	{1, nullAndEmptyRecords},
}

// interleavedTxns writes 0..1 p1 | 2 p2 | 3 plain | 4 p1 | 5 abort p2 | 6 commit
// p1.
func interleavedTxns(t *harness.T, ps []model.Partition) func() {
	w1, w2 := t.NewProducer(), t.NewProducer()
	w1.Write(ps[0], 2)
	w2.Write(ps[0], 1)
	t.WriteNonTransactional(ps[0], 1)
	w1.Write(ps[0], 1)
	w2.Abort()
	w1.Commit()
	return nil
}

// oneProducerManyTxns commits and aborts under one producer ID. A consumer that
// still treats the ID as aborted after the marker drops committed records.
func oneProducerManyTxns(t *harness.T, ps []model.Partition) func() {
	w := t.NewProducer()
	for i, commits := range []bool{true, false, false, true, false, true, true} {
		w.Write(ps[0], 1+i%3)
		w.Finish(commits)
	}
	return nil
}

// everyCodec writes a committed and an aborted batch with each compression codec
// that the cluster accepts.
func everyCodec(t *harness.T, ps []model.Partition) func() {
	keep, drop := t.NewProducer(), t.NewProducer()
	for _, codec := range []kgo.CompressionCodec{
		kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(), kgo.NoCompression(),
	} {
		for _, w := range []*harness.Producer{keep, drop} {
			w.Codec = codec
			w.Padding = 200
			if w.TxnVersion < harness.TV2 && !w.Added[ps[0]] {
				w.AddPartitions(ps[0])
			}
			r := w.TryWrite(ps[0], 3)
			switch {
			case r.HasError([]*kerr.Error{kerr.UnsupportedCompressionType, kerr.UnsupportedForMessageFormat}):
				t.Notef("the cluster rejected a compression codec: %s", r)
			case !r.OK():
				r.Stop(t, "Produce to "+ps[0].String())
			}
		}
	}
	drop.Abort()
	keep.Commit()
	return nil
}

// openTail leaves two transactions open, with a committed transaction and a
// non-transactional record above the LSO.
func openTail(t *harness.T, ps []model.Partition) func() {
	w, commits, aborts := t.NewProducer(), t.NewProducer(), t.NewProducer()
	w.Write(ps[0], 2)
	w.Commit()
	w.Write(ps[0], 1)
	w.Abort()
	commits.Write(ps[0], 2)
	t.WriteNonTransactional(ps[0], 1)
	aborts.Write(ps[0], 1)
	w.Write(ps[0], 1)
	w.Commit()
	return func() {
		aborts.Abort()
		commits.Commit()
	}
}

// abortedTail writes a log that ends with aborted records and their marker.
func abortedTail(t *harness.T, ps []model.Partition) func() {
	t.WriteNonTransactional(ps[0], 2)
	w := t.NewProducer()
	w.Write(ps[0], 3)
	w.Write(ps[0], 1)
	w.Abort()
	return func() {}
}

// emptyTxns aborts one empty transaction and commits another.
func emptyTxns(t *harness.T, ps []model.Partition) func() {
	t.WriteNonTransactional(ps[0], 1)
	for _, commits := range []bool{false, true} {
		endEmptyTxn(t, ps[0], commits)
		t.WriteNonTransactional(ps[0], 1)
	}
	return nil
}

// endEmptyTxn adds p to a transaction and ends the transaction without
// producing. It does not require a marker; another scenario checks that.
func endEmptyTxn(t *harness.T, p model.Partition, commits bool) {
	w := t.NewProducer()
	w.AddPartitions(p)
	id := w.ID
	before := t.CountMarkers(p, w.ID)
	t.BeginWrite(p) // a marker may be in flight
	defer t.EndWrite(p, nil)
	w.EndTxn(commits)
	t.WaitUntil(t.Scale(2*time.Second), "a marker", func() bool { return t.Markerless() || t.CountMarkers(p, id) > before })
}

// severalPartitions aborts one transaction and commits another. Both span all
// partitions.
func severalPartitions(t *harness.T, ps []model.Partition) func() {
	keep, drop := t.NewProducer(), t.NewProducer()
	for i, p := range ps {
		keep.Write(p, 1+i)
		drop.Write(p, 1)
		keep.Write(p, 1)
	}
	drop.Abort()
	keep.Commit()
	return nil
}

// largeBatchBytes is the batch size used to push a marker into a later response than
// its records. Clients typically fetch about 1 MB per partition.
const largeBatchBytes = 300_000

// distantMarkers interleaves aborted and committed records until the abort
// marker no longer fits in the first Fetch response.
func distantMarkers(t *harness.T, ps []model.Partition) func() {
	keep, drop := t.NewProducer(), t.NewProducer()
	drop.Padding = largeBatchBytes
	for range 5 {
		drop.Write(ps[0], 1)
		keep.Write(ps[0], 2)
	}
	keep.Commit()
	drop.Abort()
	drop.Padding = 0
	drop.Write(ps[0], 1)
	drop.Commit()
	return nil
}

// nullAndEmptyRecords writes null and empty keys and values.
func nullAndEmptyRecords(t *harness.T, ps []model.Partition) func() {
	for _, commits := range []bool{true, false, true} {
		w := t.NewProducer()
		if w.TxnVersion < harness.TV2 {
			w.AddPartitions(ps[0])
		}
		w.Keys = [][]byte{nil, {}, []byte("k"), []byte("k")}
		b := w.NextBatch(ps[0], [][]byte{[]byte("v"), []byte("v"), nil, {}})
		if r := w.TrySend(ps[0], b); !r.OK() {
			r.Stop(t, "Produce to "+ps[0].String())
		}
		w.Keys = nil
		w.Finish(commits)
	}
	return nil
}
