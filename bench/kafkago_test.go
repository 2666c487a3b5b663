package bench

import (
	"context"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// BenchmarkKafkaGo compares the CPU time to read and commit each message on a real broker, from the constructor to the
// last message. The topic has no transactions, so all readers must return the same messages.
func BenchmarkKafkaGo(b *testing.B) {
	if usage.CPU() == 0 {
		b.Skip("this platform does not report CPU time")
	}
	c := kafkatest.Real(b, kafkatest.Config{})
	writer, err := fill.NewWriter(strings.Join(c.Addrs(), ","), nil)
	require.NoError(b, err)
	defer writer.Close()
	var closing sync.WaitGroup
	defer closing.Wait()

	shape := dataset.Shape{Partitions: 4, Records: 2000, BatchRecords: 100, ValueBytes: 100, Codec: "none"}
	require.NoError(b, writer.Backlog(b.Context(), shape))
	job := readerJob{shape: shape, brokers: c.Addrs(), closing: &closing}
	job.want, _ = shape.Sums()
	compareReaders(b, "cpu-ns/msg", []readerKind{plainKgo}, func(kind readerKind) float64 { return job.run(b, kind) })
}

type readerJob struct {
	shape   dataset.Shape
	brokers []string
	want    checksum.Sum
	closing *sync.WaitGroup
}

func (j readerJob) newReader(b *testing.B, kind readerKind) messageReader {
	return kind.open(b, kafka.ReaderConfig{Brokers: j.brokers, Topic: j.shape.Topic(), GroupID: kafkatest.Name(b)})
}

// run reads the topic, and returns the CPU time per message in nanoseconds.
func (j readerJob) run(b *testing.B, kind readerKind) float64 {
	ctx, cancel := context.WithTimeout(b.Context(), kafkatest.Timeout)
	defer cancel()
	runtime.GC() // neither reader pays for the other's garbage
	before := usage.CPU()

	reader := j.newReader(b, kind)
	defer j.closing.Go(func() { _ = reader.Close() }) // kafka-go waits up to 10 s for its last fetch
	var sum checksum.Sum
	for sum.Records < j.want.Records {
		m, err := reader.ReadMessage(ctx)
		if err != nil {
			b.Fatal(err)
		}
		sum.Add(int32(m.Partition), m.Offset, checksum.Of(m.Key, m.Value))
	}
	cpu := usage.CPU() - before
	require.NoError(b, sum.Verify(j.want))
	return float64(cpu) / float64(sum.Records)
}

// BenchmarkKafkaGoCommits commits each message synchronously on a real broker, with one worker
// and with eight. It reports the medians of each reader's commits per second, and of the gain from
// eight workers.
func BenchmarkKafkaGoCommits(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{})
	writer, err := fill.NewWriter(strings.Join(c.Addrs(), ","), nil)
	require.NoError(b, err)
	defer writer.Close()
	shape := dataset.Shape{Partitions: 8, Records: 2000, BatchRecords: 10, ValueBytes: 100, Codec: "none"}
	require.NoError(b, writer.Backlog(b.Context(), shape))
	var closing sync.WaitGroup
	defer closing.Wait()
	job := readerJob{shape: shape, brokers: c.Addrs(), closing: &closing}

	samples := make(map[string][]float64) // by unit
	for b.Loop() {
		for _, kind := range []readerKind{kafkaGo, adapter} {
			one, eight := job.commitRate(b, kind, 1), job.commitRate(b, kind, 8)
			for unit, value := range map[string]float64{"-1-commits/s": one, "-8-commits/s": eight, "-8/1": eight / one} {
				samples[string(kind)+unit] = append(samples[string(kind)+unit], value)
			}
		}
	}
	b.ReportMetric(0, "ns/op")
	for unit, values := range samples {
		b.ReportMetric(stats.Percentile(values, 50), unit)
	}
}

// commitRate returns the messages per second that the workers fetch and commit, after the join.
func (j readerJob) commitRate(b *testing.B, kind readerKind, workers int) float64 {
	ctx, cancel := context.WithTimeout(b.Context(), kafkatest.Timeout)
	defer cancel()
	reader := j.newReader(b, kind)
	defer j.closing.Go(func() { _ = reader.Close() })
	_, err := reader.ReadMessage(ctx)
	require.NoError(b, err)

	each := (j.shape.Records - 1) / workers
	began := time.Now()
	var working sync.WaitGroup
	for range workers {
		working.Go(func() {
			for range each {
				if _, err := reader.ReadMessage(ctx); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	working.Wait()
	return float64(each*workers) / time.Since(began).Seconds()
}
