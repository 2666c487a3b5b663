package fill

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/workload"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/segment"
)

func TestSegmentsHaveTheShapeAndChecksumOfTheirWorkload(t *testing.T) {
	shapes := map[string]dataset.Shape{}
	for _, w := range workload.All() {
		shapes[w.Name] = w.Shape.Scaled(0.025) // 3,000 records in each partition
	}
	for name, want := range map[string]txnShape{
		"outbox": {"none", 1, 1}, "outbox-lz4": {"lz4", 1, 1}, "streams": {"none", 3, 5}, "streams-lz4": {"lz4", 3, 5},
	} {
		t.Run(name, func(t *testing.T) {
			s := shapes[name]
			require.EqualValues(t, 6, s.Partitions)
			pool, err := encodePool(s)
			require.NoError(t, err)
			var delivered checksum.Sum
			for p := range s.Partitions {
				summary := want.read(t, encodeLog(s, pool, p), func(r *kgo.Record) error {
					require.NotEmpty(t, r.Key)
					require.Len(t, r.Value, 400)
					require.Len(t, r.Headers, 2)
					c := checksum.Of(r.Key, r.Value)
					for _, h := range r.Headers {
						c = c.Header(len(h.Key), h.Value)
					}
					delivered.Add(p, r.Offset, c)
					return nil
				})
				require.EqualValues(t, 2970, summary.Committed)
				require.EqualValues(t, 30, summary.Aborted)
				require.Equal(t, s.Offset(s.Batches()), summary.LastStableOffset)
			}
			sum, _ := s.Sums()
			require.NoError(t, delivered.Verify(sum))
		})
	}
}

// A short restart leaves the writer with closed connections that it has not yet dropped as idle.
func TestRealBrokerRecoversSegments(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Private: true, Control: true})
	w, err := NewWriter(c.Addrs()[0], nil)
	require.NoError(t, err)
	defer w.Close()
	var shapes []dataset.Shape
	for _, load := range workload.All() {
		if load.Shape.Producers > 0 {
			shapes = append(shapes, load.Shape.Scaled(0.025))
		}
	}
	require.NotEmpty(t, shapes)

	require.NoError(t, w.Segments(t.Context(), c.Local().Node(0), shapes))
	for _, s := range shapes {
		c.WaitLSO(t, s.Topic(), s.Partitions-1, s.Offset(s.Batches()))
	}
}

type txnShape struct {
	codec                 string
	batches, batchRecords int64
}

// read requires that eight producers interleave such transactions, with the epochs and
// sequences of transaction version 2.
func (want txnShape) read(t *testing.T, data []byte, deliver func(*kgo.Record) error) segment.Summary {
	dir := filepath.Join(t.TempDir(), "topic-0")
	require.NoError(t, os.Mkdir(dir, 0o700))
	require.NoError(t, replaceSegment(dir, data))
	log, err := segment.Open(dir)
	require.NoError(t, err)
	epochs := map[int64]int16{}
	open := map[int64]int64{} // records of each producer's open transaction
	mostOpen := 0
	summary, err := log.Read(t.Context(), segment.Visitor{Batch: func(b *segment.Batch, _ *segment.Transaction) error {
		id := b.ProducerID()
		if b.IsControl() {
			require.Equal(t, want.batches*want.batchRecords, open[id])
			delete(open, id)
			epochs[id]++
		} else {
			codec, err := b.Codec()
			require.NoError(t, err)
			require.Equal(t, want.codec, codec.String())
			require.Equal(t, want.batchRecords, b.Count)
			require.EqualValues(t, open[id], b.BaseSequence())
			open[id] += b.Count
		}
		require.Equal(t, epochs[id], b.ProducerEpoch())
		mostOpen = max(mostOpen, len(open))
		return nil
	}}, deliver)
	require.NoError(t, err)
	require.Len(t, epochs, 8)
	require.Equal(t, 8, mostOpen)
	return summary
}
