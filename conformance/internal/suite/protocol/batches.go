package protocol

import (
	"bytes"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// codecUnderTest is a compression codec and its compression.type name.
type codecUnderTest struct {
	name  string
	codec kgo.CompressionCodec
	bits  int8 // codec ID in the batch attributes
}

var codecs = []codecUnderTest{
	{"gzip", kgo.GzipCompression(), 1},
	{"snappy", kgo.SnappyCompression(), 2},
	{"lz4", kgo.Lz4Compression(), 3},
	{"zstd", kgo.ZstdCompression(), 4},
}

// compressionMatrix implements P-10. It tests each codec with producer-side and
// with topic-level compression.
func compressionMatrix(t *harness.T) {
	compressed := 0
	for _, c := range codecs {
		if c.name == "zstd" && (!t.Features().Supports(kmsg.Produce, 7) || !t.Features().Supports(kmsg.Fetch, 10)) { // KIP-110
			t.Notef("zstd: %s", harness.ReasonAbsent)
			continue
		}
		for _, topicLevel := range []bool{false, true} {
			setting, codec := "compression.type=producer", c.codec
			if topicLevel {
				setting = "compression.type=" + c.name
				codec = kgo.NoCompression()
			}
			var p model.Partition
			if end := t.Try(func() { p = t.NewPartition(setting) }); end != nil {
				noteUnsupported(t, end, setting)
				continue
			}
			compressed += compressedLog(t, p, c, codec, topicLevel)
		}
	}
	t.Precondition(compressed > 0, "no batch in any log was compressed")
}

// noteUnsupported adds a note for a setting that the cluster rejected. Any other stop
// ends the scenario. That includes a missing ACL, which does not show whether
// the cluster supports the setting.
func noteUnsupported(t *harness.T, end *harness.Stop, what string) {
	if end.Outcome != harness.Skip || end.Reason == harness.ReasonNotAuthorized {
		end.Propagate()
	}
	t.Notef("%s: %s", what, end.Reason)
}

// compressedLog writes 0..1 p1 | 2 p2 | 3 abort p2 | 4 commit p1, reads it back
// and verifies it. It returns the number of compressed batches.
func compressedLog(t *harness.T, p model.Partition, c codecUnderTest, codec kgo.CompressionCodec, topicLevel bool) int {
	w1, w2 := t.NewProducer(), t.NewProducer()
	var sent []sentBatch
	for i, w := range []*harness.Producer{w1, w2} {
		w.Codec = codec
		w.Padding = 300
		b, r := tryProduce(w, p, 2-i)
		if r.HasError([]*kerr.Error{kerr.UnsupportedCompressionType}) {
			t.Notef("%s: %s", c.name, r)
			w1.TryEndTxn(false)
			return 0
		}
		if !r.OK() {
			r.Stop(t, "Produce to "+p.String())
		}
		sent = append(sent, b)
	}
	w2.Abort()
	w1.Commit()
	t.TryWaitStable(p)
	return verifyCompressed(t, p, c, topicLevel, sent)
}

func verifyCompressed(t *harness.T, p model.Partition, c codecUnderTest, topicLevel bool, sent []sentBatch) (compressed int) {
	l := t.ReadLog(p)
	at := indexByOffset(harness.BatchesOf(t.FetchRange(p, 0, l.End, harness.FetchSpec{Isolation: model.ReadUncommitted})), sent)
	for _, s := range sent {
		wantAsSent(t, p, s, c.name, at)
		if b := at[s.base].batch; b != nil {
			wantCodec(t, p, b, c, topicLevel)
			if b.Codec() != 0 {
				compressed++
			}
		}
	}
	want, err := l.VisibleOffsets(0, l.LSO())
	if err != nil {
		t.Expect(false, p, -1, c.name+": decodable records", err.Error())
		return compressed
	}
	responses := t.FetchRange(p, 0, l.LSO(), harness.FetchSpec{Isolation: model.ReadCommitted})
	t.WantOffsets(p, c.name+": delivered", deliveredOffsets(t, responses), want)
	return compressed
}

// wantCodec checks a batch's codec. A mismatch is at most a warning because it
// does not change the records: brokers may recompress, and some ignore
// compression.type.
func wantCodec(t *harness.T, p model.Partition, b *model.Batch, want codecUnderTest, topicLevel bool) {
	switch {
	case b.Codec() == want.bits:
	case topicLevel:
		t.NoteOnce("the broker does not apply the codec set in compression.type")
	default:
		t.ExpectAs(harness.Should, false, p, b.Base, fmt.Sprintf("codec %d (%s), as produced", want.bits, want.name), fmt.Sprintf("codec %d", b.Codec()))
	}
}

// sentBatch is a produced batch and its acknowledged base offset.
type sentBatch struct {
	model.ProduceBatch
	base int64
}

// tryProduce produces n records and returns the batch for later comparison. It
// first adds the partition to the transaction if the transaction version
// requires that.
func tryProduce(w *harness.Producer, p model.Partition, n int) (sentBatch, harness.Response) {
	if w.Transactional() && w.TxnVersion < harness.TV2 && !w.Added[p] {
		w.AddPartitions(p)
	}
	b := w.NextBatch(p, w.NewValues(n))
	r := w.TrySend(p, b)
	return sentBatch{b, r.BaseOffset}, r
}

func (s sentBatch) String() string {
	return fmt.Sprintf("%d records of pid %d/%d, transactional %v", len(s.Values), s.ProducerID, s.Epoch, s.Transactional)
}

// diff describes the first difference between s and the fetched records, or
// returns "" if they match.
func (s sentBatch) diff(at map[int64]fetchedRecord) string {
	for i, value := range s.Values {
		offset := s.base + int64(i)
		switch r := at[offset]; {
		case r.batch == nil:
			return fmt.Sprintf("no record at offset %d", offset)
		case r.err != nil:
			return fmt.Sprintf("undecodable records at offset %d: %v", offset, r.err)
		case r.batch.ProducerID != s.ProducerID || r.batch.Epoch != s.Epoch || r.batch.Transactional() != s.Transactional || r.batch.Control():
			return harness.FormatBatch(r.batch)
		case !bytes.Equal(r.value, value):
			return fmt.Sprintf("the value %q at offset %d instead of %q", truncateValue(r.value), offset, truncateValue(value))
		}
	}
	return ""
}

// truncateValue truncates a record value for use in a finding.
func truncateValue(value []byte) []byte { return value[:min(len(value), 60)] }

// fetchedRecord is the record fetched at one offset.
type fetchedRecord struct {
	batch *model.Batch
	value []byte
	err   error // set if the batch's records cannot be decoded
}

// indexByOffset indexes the records of batches by offset. An undecodable batch is
// indexed only at its base offset and at the produced offsets in its range,
// because its header may span billions of offsets.
func indexByOffset(batches []model.Batch, sent []sentBatch) map[int64]fetchedRecord {
	out := map[int64]fetchedRecord{}
	for i := range batches {
		b := &batches[i]
		records, err := b.Records()
		if err != nil {
			indexUndecodable(out, b, sent, err)
			continue
		}
		for _, r := range records {
			out[r.Offset] = fetchedRecord{batch: b, value: r.Value}
		}
	}
	return out
}

func indexUndecodable(at map[int64]fetchedRecord, b *model.Batch, sent []sentBatch, err error) {
	at[b.Base] = fetchedRecord{batch: b, err: err}
	for _, s := range sent {
		for i := range s.Values {
			if offset := s.base + int64(i); b.Base <= offset && offset <= b.Last {
				at[offset] = fetchedRecord{batch: b, err: err}
			}
		}
	}
}

// wantAsSent asserts that s is stored unchanged at its acknowledged offset.
func wantAsSent(t *harness.T, p model.Partition, s sentBatch, what string, at map[int64]fetchedRecord) {
	observed := s.diff(at)
	if observed == "" {
		return
	}
	for offset, r := range at {
		if bytes.Equal(r.value, s.Values[0]) && offset != s.base {
			observed += fmt.Sprintf("; the batch's first record is at offset %d", offset)
		}
	}
	t.Expect(false, p, s.base, fmt.Sprintf("%s: %s, starting at the acknowledged offset %d", what, s, s.base), observed)
}

// batchAt returns the batch with the given base offset, or nil.
func batchAt(batches []model.Batch, base int64) *model.Batch {
	for i := range batches {
		if batches[i].Base == base {
			return &batches[i]
		}
	}
	return nil
}

// Parameters of P-11.
const (
	ackedBatches     = 200
	batchesPerEndTxn = 20 // batches between EndTxn requests
)

// acknowledgedOffsets implements P-11.
func acknowledgedOffsets(t *harness.T) {
	p := t.NewPartition()
	sent, ok := writeAcknowledged(t, p)
	t.Precondition(len(sent) == ackedBatches || !ok, "%d batches were acknowledged", len(sent))
	if !ok {
		return
	}
	t.TryWaitStable(p)
	at := indexByOffset(harness.BatchesOf(t.FetchRange(p, 0, t.HighWatermark(p), harness.FetchSpec{Isolation: model.ReadUncommitted})), sent)
	for _, s := range sent {
		wantAsSent(t, p, s, "acknowledged", at)
	}
}

// writeAcknowledged sends batches from several producers sequentially and
// asserts that the acknowledged offsets increase.
func writeAcknowledged(t *harness.T, p model.Partition) (sent []sentBatch, ok bool) {
	ws := []*harness.Producer{t.NewProducer(), t.NewProducer(), t.NewProducer()}
	next := int64(0)
	for k := range ackedBatches {
		w := ws[t.Rand.IntN(len(ws))]
		b, r := tryProduce(w, p, 1+t.Rand.IntN(3))
		if !r.OK() {
			r.Stop(t, "Produce to "+p.String())
		}
		sent = append(sent, b)
		if !t.Expect(b.base >= next, p, b.base, fmt.Sprintf("an acknowledged offset of at least %d", next), fmt.Sprint(b.base)) {
			return sent, false
		}
		next = b.base + int64(len(b.Values))
		if (k+1)%batchesPerEndTxn == 0 {
			w.Finish(t.Rand.IntN(2) == 0)
		}
	}
	for _, w := range ws {
		if len(w.TxnPartitions()) > 0 {
			w.Finish(true)
		}
	}
	return sent, true
}
