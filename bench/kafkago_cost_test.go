package bench

import (
	"context"
	"fmt"
	"runtime"
	"runtime/metrics"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/delay"
	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// BenchmarkReaderCost measures what the same config costs with both readers, on a real broker.
// MaxBytes is 10e6, as in kafka-go's examples.
func BenchmarkReaderCost(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{})
	writer, err := fill.NewWriter(strings.Join(c.Addrs(), ","), nil)
	require.NoError(b, err)
	defer writer.Close()
	row := func(name, unit string, shape dataset.Shape, measure func(*costRun) float64, others ...readerKind) {
		b.Run(name, func(b *testing.B) {
			require.NoError(b, writer.Backlog(b.Context(), shape))
			compareReaders(b, unit, others, func(kind readerKind) float64 {
				r := &costRun{b: b, cluster: c, shape: shape, kind: kind}
				r.config = kafka.ReaderConfig{Brokers: c.Addrs(), Topic: shape.Topic(), MaxBytes: 10e6}
				defer r.close()
				return measure(r)
			})
		})
	}

	small := dataset.Shape{Partitions: 12, Records: 1_200_000, BatchRecords: 100, ValueBytes: 100, Codec: "none"}
	large := dataset.Shape{Partitions: 32, Records: 2_688_000, BatchRecords: 7000, ValueBytes: 100, Codec: "none"}
	zstd := dataset.Shape{Partitions: 12, Records: 600_000, BatchRecords: 1000, ValueBytes: 1000, Codec: "zstd"}
	for _, data := range []struct {
		name  string
		shape dataset.Shape
	}{{"12x11kB", small}, {"32x1MB", large}, {"12xzstd", zstd}} {
		row("heap/"+data.name+"/1-member", "MiB", data.shape, func(r *costRun) float64 { return r.heap(1, true) })
		row("heap/"+data.name+"/12-members", "MiB", data.shape, func(r *costRun) float64 { return r.heap(12, true) })
		row("heap/"+data.name+"/12-partition-readers", "MiB", data.shape, func(r *costRun) float64 { return r.heap(12, false) })
		for _, handler := range []time.Duration{0, 100 * time.Microsecond} {
			quiet := fmt.Sprintf("quiet/%s/%v/", data.name, handler)
			row(quiet+"at-start", "msgs-first", data.shape, func(r *costRun) float64 { return r.quietAtStart(handler) })
			row(quiet+"later", "msgs-first", data.shape, func(r *costRun) float64 { return r.quietLater(handler, 0) })
		}
		row("quiet/"+data.name+"/0s/during-a-stall", "msgs-first", data.shape, func(r *costRun) float64 { return r.quietLater(0, time.Second) })
	}
	row("turns/0s", "msgs-between", small, func(r *costRun) float64 { return r.longestTurnGap(0) })
	row("turns/20µs", "msgs-between", small, func(r *costRun) float64 { return r.longestTurnGap(20 * time.Microsecond) })

	twelve := dataset.Shape{Partitions: 12, Records: 360_000, BatchRecords: 16, ValueBytes: 1000, Codec: "none"}
	row("quiet/12x1kB/0s/at-full-speed", "µs", twelve, (*costRun).quietAtFullSpeed)
	row("slow/12-members", "%core", twelve, (*costRun).slowCPU)
	row("peak-heap/20ms/1-member", "MiB", twelve, func(r *costRun) float64 { return r.peakHeap(1, true) })
	row("peak-heap/20ms/12-partition-readers", "MiB", twelve, func(r *costRun) float64 { return r.peakHeap(12, false) })

	idle := dataset.Shape{Partitions: 1, Records: 1, BatchRecords: 1, ValueBytes: 100, Codec: "none"}
	row("heap/idle/64-groups", "MiB", idle, (*costRun).idleHeap)
	row("idle/64-partition-readers", "%core", idle, func(r *costRun) float64 { return r.idleCPU(false) }, plainKgo)
	row("idle/64-groups", "%core", idle, func(r *costRun) float64 { return r.idleCPU(true) }, plainKgo)
}

// costRun is one measurement with one kind of reader.
type costRun struct {
	b       *testing.B
	cluster *kafkatest.Cluster
	shape   dataset.Shape
	kind    readerKind
	config  kafka.ReaderConfig
	readers []messageReader
}

// open adds n readers of one new group, or of one partition each, and returns the last.
func (r *costRun) open(n int, group bool) messageReader {
	config := r.config
	if group {
		config.GroupID = kafkatest.Name(r.b)
	}
	for i := range n {
		if !group {
			config.Partition = i
		}
		r.readers = append(r.readers, r.kind.open(r.b, config))
	}
	return r.readers[len(r.readers)-1]
}

func (r *costRun) close() { r.each(func(reader messageReader) { _ = reader.Close() }) }

// each calls fn for all readers concurrently.
func (r *costRun) each(fn func(messageReader)) {
	var wg sync.WaitGroup
	for _, reader := range r.readers {
		wg.Go(func() { fn(reader) })
	}
	wg.Wait()
}

// read passes messages to more until that returns false.
func (r *costRun) read(reader messageReader, more func(kafka.Message) bool) {
	ctx, cancel := context.WithTimeout(r.b.Context(), 2*kafkatest.Timeout)
	defer cancel()
	for {
		m, err := reader.FetchMessage(ctx)
		if err != nil {
			r.b.Error(err)
			return
		}
		if !more(m) {
			return
		}
	}
}

func (r *costRun) skip(reader messageReader, n int) {
	r.read(reader, func(kafka.Message) bool {
		n--
		return n > 0
	})
}

func liveMiB() float64 {
	runtime.GC()
	runtime.GC() // empties the sync.Pools
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return float64(sample[0].Value.Uint64()) / (1 << 20)
}

// heap returns the most live heap that readers add whose handlers stall now and then.
func (r *costRun) heap(readers int, group bool) (most float64) {
	r.config.QueueCapacity = 10
	before := liveMiB()
	r.open(readers, group)
	for range 3 {
		r.each(func(reader messageReader) { r.skip(reader, 7000) })
		time.Sleep(time.Second)
		most = max(most, liveMiB()-before)
	}
	return most
}

// peakHeap returns the most live heap that readers add while they catch up from a distant broker.
func (r *costRun) peakHeap(readers int, group bool) (most float64) {
	before := liveMiB()
	var done atomic.Bool
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for !done.Load() {
			most = max(most, liveMiB()-before)
			time.Sleep(50 * time.Millisecond)
		}
	})
	r.catchUp(20*time.Millisecond, readers, group)
	done.Store(true)
	sampler.Wait()
	return most
}

// catchUp reads the topic, with a delay for each request.
func (r *costRun) catchUp(d time.Duration, readers int, group bool) {
	proxy, err := delay.Start(r.config.Brokers[0], d)
	require.NoError(r.b, err)
	defer proxy.Close()
	r.config.Brokers = []string{proxy.Addr()}
	r.config.MaxWait = 500 * time.Millisecond // kafka-go's Close waits for it
	r.open(readers, group)
	defer r.close()
	r.each(func(reader messageReader) { r.skip(reader, r.shape.Records/readers) })
}

// work stands in for a handler. A sleep would be too coarse.
func work(d time.Duration) {
	for began := time.Now(); time.Since(began) < d; {
		runtime.Gosched()
	}
}

// addQuietTopic adds an empty topic to the config.
func (r *costRun) addQuietTopic() string {
	quiet := r.cluster.Topic(r.b, kafkatest.TopicConfig{})
	r.config.GroupTopics = []string{r.config.Topic, quiet}
	r.config.Topic = ""
	r.config.MaxWait = time.Second
	return quiet
}

// countUntil returns the number of messages before one of topic.
func (r *costRun) countUntil(reader messageReader, topic string, handler time.Duration) float64 {
	read := 0
	r.read(reader, func(m kafka.Message) bool {
		work(handler)
		read++
		return m.Topic != topic
	})
	return float64(read - 1)
}

// quietAtStart returns the messages of a backlog that precede the only one of another topic.
func (r *costRun) quietAtStart(handler time.Duration) float64 {
	quiet := r.addQuietTopic()
	r.cluster.Produce(r.b, quiet, 0, kafkatest.Values("new"))
	return r.countUntil(r.open(1, true), quiet, handler)
}

// quietLater returns the most messages of a backlog that precede a new one on another topic. The
// handler stalls for the given time after that is written.
func (r *costRun) quietLater(handler, stall time.Duration) (most float64) {
	quiet := r.addQuietTopic()
	reader := r.open(1, true)
	for range 3 {
		r.skip(reader, 3000)
		time.Sleep(200 * time.Millisecond)
		r.cluster.Produce(r.b, quiet, 0, kafkatest.Values("new"))
		time.Sleep(stall)
		most = max(most, r.countUntil(reader, quiet, handler))
	}
	return most
}

// quietAtFullSpeed returns the median time from the write of a message on another topic to its read.
func (r *costRun) quietAtFullSpeed() float64 {
	quiet := r.addQuietTopic()
	producer, reader := r.cluster.Client(r.b, kgo.DefaultProduceTopic(quiet), kgo.ProducerLinger(0)), r.open(1, true)
	var waits []float64
	for left := r.shape.Records; left > 50_000; {
		r.skip(reader, 10_000)
		written := time.Now()
		producer.Produce(r.b.Context(), kgo.StringRecord("new"), nil)
		left -= 10_000 + int(r.countUntil(reader, quiet, 0))
		waits = append(waits, float64(time.Since(written).Microseconds()))
	}
	return stats.Percentile(waits, 50)
}

// slowCPU returns the percentage of a core for 12 members that each take a message every 2 ms.
func (r *costRun) slowCPU() float64 {
	r.open(12, true)
	r.each(func(reader messageReader) { r.skip(reader, 1) })
	began, before := time.Now(), usage.CPU()
	r.each(func(reader messageReader) {
		for tick := time.Tick(2 * time.Millisecond); time.Since(began) < 5*time.Second; <-tick {
			r.skip(reader, 1)
		}
	})
	return 100 * (usage.CPU() - before).Seconds() / time.Since(began).Seconds()
}

// longestTurnGap returns the most messages between two of one partition.
func (r *costRun) longestTurnGap(handler time.Duration) float64 {
	last := make([]int, r.shape.Partitions)
	read := 0
	longest := 0
	r.read(r.open(1, true), func(m kafka.Message) bool {
		work(handler)
		read++
		longest = max(longest, read-last[m.Partition])
		last[m.Partition] = read
		return read < 200_000
	})
	return float64(longest)
}

// idleHeap returns the live heap of 64 groups that have caught up.
func (r *costRun) idleHeap() float64 {
	before := liveMiB()
	for range 64 {
		r.open(1, true)
	}
	r.each(func(reader messageReader) { r.skip(reader, 1) })
	return liveMiB() - before
}

// idleCPU returns the percentage of a core that 64 waiting readers use.
func (r *costRun) idleCPU(group bool) float64 {
	const settle, period = 5 * time.Second, 30 * time.Second
	for range 64 {
		r.open(1, group)
	}
	r.each(func(reader messageReader) { r.skip(reader, 1) })
	ctx, cancel := context.WithCancel(r.b.Context())
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer cancel()
	waiting.Go(func() { r.each(func(reader messageReader) { _, _ = reader.FetchMessage(ctx) }) })
	runtime.GC()
	time.Sleep(settle)
	before := usage.CPU()
	time.Sleep(period)
	return 100 * (usage.CPU() - before).Seconds() / period.Seconds()
}
