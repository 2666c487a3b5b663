package rcconsumer_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// Flags of FuzzProcessFetchPartition.
const (
	fuzzUncommitted = 1 << iota
	fuzzControl
	fuzzFixCRC
)

// FuzzProcessFetchPartition compares ProcessFetchPartition with kgo's, apart
// from the cases in differences. Non-empty instructions drive a
// responseGenerator. Otherwise records and list are the raw batches and aborted
// transactions.
func FuzzProcessFetchPartition(f *testing.F) {
	for i, s := range loadScenarios(f) {
		if len(s.Records) > 4_000 {
			continue // large seeds are slow to mutate and add no coverage
		}
		for _, flags := range []uint8{0, uint8(i) % (fuzzFixCRC << 1)} {
			f.Add(flags, uint16(min(s.Fetch, 1<<16-1)), []byte(nil), encodeAborted(s.Aborted), s.Records)
		}
	}
	f.Add(uint8(0), uint16(0), bytes.Repeat([]byte{1, 0, 2, 0, 9, 4, 7, 3}, 12), []byte(nil), []byte(nil))
	f.Add(uint8(0), uint16(3), bytes.Repeat([]byte{0, 1, 1, 3, 15, 7, 6, 0, 2, 15}, 12), []byte(nil), []byte(nil))
	f.Fuzz(func(t *testing.T, flags uint8, fetch uint16, instructions, list, records []byte) {
		var rp *kmsg.FetchResponseTopicPartition
		if len(instructions) > 0 {
			rp = (&responseGenerator{instructions}).response()
		} else {
			if flags&fuzzFixCRC != 0 {
				records = fixedCRCs(records)
			}
			rp = batchtest.Log{batchtest.Raw(bytes.Clone(records))}.Partition(decodeAborted(list))
		}
		o := rcconsumer.PassOptions{
			Topic: "t", Offset: int64(fetch), MaxDecompressBatchBytes: fuzzLimit,
			ReadUncommitted: flags&fuzzUncommitted != 0, KeepControlRecords: flags&fuzzControl != 0,
		}
		requireBounded(t, o, rp)
		checkResponse(t, o, rp)
	})
}

// checkResponse processes rp with both implementations and verifies the results.
// It overwrites rp.
func checkResponse(t *testing.T, o rcconsumer.PassOptions, rp *kmsg.FetchResponseTopicPartition) {
	t.Helper()
	cmp := processWithBoth(o, rp)
	requireInvariants(t, cmp)
	requireAgreement(t, cmp)
	requireAliases(t, rp, cmp.ours.fp.Records)
}

// This test runs the comparison of FuzzProcessFetchPartition on short, mostly
// valid logs, without the fuzzing engine.
func TestProcessFetchPartitionMatchesKgoOnRandomLogs(t *testing.T) {
	random := rand.New(rand.NewPCG(5, 6))
	randomLogs := 3_000
	if raceDetector {
		randomLogs = 200 // ten times as slow, and there is no concurrency to check
	}
	same, different := 0, 0
	for range randomLogs {
		instructions := make([]byte, random.IntN(120))
		for i := range instructions {
			instructions[i] = byte(random.Uint32())
		}
		o := rcconsumer.PassOptions{
			Topic: "t", Offset: int64(random.IntN(12) * random.IntN(2)), MaxDecompressBatchBytes: fuzzLimit,
			ReadUncommitted: random.IntN(4) == 0, KeepControlRecords: random.IntN(4) == 0,
		}
		rp := (&responseGenerator{bytes.Clone(instructions)}).response()
		if len(processWithBoth(o, rp).allowed()) == 0 {
			same++
		} else {
			different++
		}
		if !t.Run("", func(t *testing.T) { checkResponse(t, o, rp) }) {
			require.FailNow(t, "subtest failed", "instructions %v, options %+v", instructions, o)
		}
	}
	require.Greater(t, same, randomLogs/3, "too few logs were compared in full; %d had a known difference", different)
}

// requireBounded requires that allocation is bounded by the input size. The
// bound assumes that every batch decompresses to fuzzLimit bytes of minimal
// records.
func requireBounded(t *testing.T, o rcconsumer.PassOptions, rp *kmsg.FetchResponseTopicPartition) {
	t.Helper()
	const once = 64 << 20                                 // decompressors created by the first call
	const perBatch = fuzzLimit/7*200 + 4*fuzzLimit + 1000 // record structs and decompressed bytes
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	rcconsumer.ProcessFetchPartition(o, rp)
	runtime.ReadMemStats(&after)
	size := len(rp.RecordBatches)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(once+(size/26+1)*perBatch+200*size))
}

// requireInvariants checks the properties that do not depend on kgo.
func requireInvariants(t *testing.T, cmp *comparison) {
	t.Helper()
	fp, next := cmp.ours.fp, cmp.ours.next
	require.GreaterOrEqual(t, next, cmp.o.Offset, "the fetch offset must not decrease")
	if fp.Err == nil && len(cmp.batches) > 0 {
		require.Equal(t, max(cmp.o.Offset, cmp.batches[len(cmp.batches)-1].LastOffset()+1), next)
	}
	last := cmp.o.Offset - 1
	for _, r := range fp.Records {
		require.True(t, r.Offset > last, "offsets must increase from the fetch offset")
		last = r.Offset
		require.True(t, cmp.o.KeepControlRecords || !r.Attrs.IsControl())
	}
	require.Greater(t, next, last, "the next offset must follow the last record")
	if fp.Err == nil {
		return
	}
	require.NotErrorIs(t, fp.Err, batchdecode.ErrTruncated)
	require.True(t, errors.Is(fp.Err, batchdecode.ErrCorrupt) || errors.Is(fp.Err, batchdecode.ErrUnsupported) ||
		errors.Is(fp.Err, batchdecode.ErrTooLarge), "%v wraps no batchdecode sentinel error", fp.Err)
	var e *rcconsumer.BatchError
	require.ErrorAs(t, fp.Err, &e)
}

// requireAliases overwrites the input and requires that only the keys and values
// of uncompressed batches change.
func requireAliases(t *testing.T, rp *kmsg.FetchResponseTopicPartition, records []*kgo.Record) {
	t.Helper()
	want := make([]kgo.Record, len(records))
	for i, r := range records {
		aliased := r.Attrs.CompressionType() == 0
		want[i] = *r
		want[i].Key, want[i].Value = afterOverwrite(r.Key, aliased), afterOverwrite(r.Value, aliased)
		want[i].Headers = nil
		for _, h := range r.Headers {
			want[i].Headers = append(want[i].Headers, kgo.RecordHeader{Key: string([]byte(h.Key)), Value: afterOverwrite(h.Value, aliased)})
		}
	}
	for i := range rp.RecordBatches {
		rp.RecordBatches[i] ^= 0xff
	}
	clear(rp.AbortedTransactions)
	for i, r := range records {
		require.Equal(t, want[i], *r)
	}
}

func afterOverwrite(b []byte, aliased bool) []byte {
	out := bytes.Clone(b)
	if aliased {
		for i := range out {
			out[i] ^= 0xff
		}
	}
	return out
}
