package bench

import (
	"bufio"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/site"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

var widthClients = flag.String("width.clients", "", "a pattern for the clients of BenchmarkWidth, besides kgo")

var widths = []int32{10, 100, 1000, 5000}

// BenchmarkWidth gives the CPU time of a record by the number of partitions, through each interface. It reports each
// client's µs a record, its ratio to kgo with the same polls, and how much that ratio has grown since the fewest partitions.
// The interfaces that kgo lacks are compared with its polls of 1.
func BenchmarkWidth(b *testing.B) {
	clients := widthContenders(b)
	for _, input := range []string{"shallow", "deep", "tail"} {
		for _, codec := range []string{"none", "zstd"} {
			for aborted, transactions := range []string{"plain", "transactions"} {
				narrowest := make(map[string]float64)
				for _, partitions := range widths {
					b.Run(fmt.Sprintf("%s/%s/%s/%d", input, codec, transactions, partitions), func(b *testing.B) {
						round := newWidthRound(b, clients, widthShape(input, codec, 10*aborted, partitions), input == "tail")
						reportWidth(b, clients, round, narrowest, partitions == widths[0])
					})
				}
			}
		}
	}
}

// widthContenders returns kgo with each size of polls, and the selected clients.
func widthContenders(b *testing.B) (clients []timedClient) {
	selected := regexp.MustCompile(*widthClients)
	var ours []timedClient
	all := timedClients(b, "rc", "records", "slowworker", "orderedworker", "rckafkago", "rcc")
	for _, c := range all[1:] {
		if c.kind == "rc" {
			ours = append(ours, c.polling(0), c.polling(100), c.polling(1))
		} else {
			c.poll = 1
			ours = append(ours, c)
		}
	}
	ours = slices.DeleteFunc(ours, func(c timedClient) bool { return !selected.MatchString(c.name) })
	for _, size := range []int{0, 100, 1} {
		if slices.ContainsFunc(ours, func(c timedClient) bool { return c.poll == size }) {
			clients = append(clients, all[0].polling(size))
		}
	}
	return append(clients, ours...)
}

func (c timedClient) polling(size int) timedClient {
	c.name += strconv.Itoa(size)
	c.poll = size
	return c
}

func widthShape(input, codec string, aborted int, partitions int32) dataset.Shape {
	s := dataset.Shape{Partitions: partitions, Codec: codec, Aborted: aborted, TxnBatches: 1}
	if input == "deep" { // it exceeds the buffer at any width
		s.Records = 3_000_000
		s.BatchRecords = 60
		s.ValueBytes = 200
		return s
	}
	// Each partition has so little that it counts as live, in one batch or in ten transactions.
	s.Records = 500 * int(partitions)
	s.BatchRecords = 500
	s.ValueBytes = 100
	if aborted > 0 {
		s.BatchRecords = 50
	}
	return s
}

// openWidthSite starts a broker for one topic, because it would run out of files with all of them. kfake cannot stand in: its full
// responses omit partitions and aborted transactions.
func openWidthSite(b *testing.B) *site.Site {
	brokers := os.Getenv("KAFKA_BROKERS")
	if brokers == "" {
		return openSite(b, func() (*site.Site, error) { return site.Start(b.Context(), localkafka.Config{}) })
	}
	s, err := site.Connect(brokers)
	require.NoError(b, err)
	b.Cleanup(s.Writer.Close)
	return s
}

// newWidthRound returns a function that measures each client once.
func newWidthRound(b *testing.B, clients []timedClient, shape dataset.Shape, tails bool) func() []measures {
	s := openWidthSite(b)
	if tails {
		return func() []measures { return tailTogether(b, clients, s, shape) }
	}

	require.NoError(b, s.Writer.Backlog(b.Context(), shape))
	records := int(shape.Partitions) * shape.Batches() * shape.BatchRecords * (100 - shape.Aborted) / 100
	return func() []measures {
		results := make([]measures, len(clients))
		for _, i := range rand.Perm(len(clients)) {
			results[i] = clients[i].read(b, timedRead{broker: s.Brokers, topic: shape.Topic(), records: records, heapMiB: 100, untilEnd: true})
			results[i]["µs"] = results[i]["cpu-s"] * 1e6 / float64(records)
		}
		return results
	}
}

// A tail gets tailTicks times tailBatches batches, for partitions in turn. With transactions, each tick is one.
const (
	tailTick                                 = 20 * time.Millisecond
	tailTicks, tailBatches, tailBatchRecords = 100, 5, 10
)

// tailTogether runs all clients on the same records. Their CPU time begins once all have read a record of each partition.
func tailTogether(b *testing.B, clients []timedClient, s *site.Site, shape dataset.Shape) []measures {
	topic := kafkatest.Name(b)
	_, err := s.Writer.Open(b.Context(), topic, shape.Partitions)
	require.NoError(b, err)
	defer func() { require.NoError(b, s.Writer.Delete(b.Context(), topic)) }()
	feed := newTailFeed(b, s.Brokers, topic, shape)
	defer feed.client.Close()
	feed.write(int(shape.Partitions), 1)

	const records = tailTicks * tailBatches * tailBatchRecords
	// A client that ended after the last record would add the CPU time of its stop.
	read := timedRead{broker: s.Brokers, topic: topic, warmUp: int(shape.Partitions), records: int(shape.Partitions) + records + 1, heapMiB: 100}
	followers := make([]*follower, len(clients))
	for i, c := range clients {
		followers[i] = follow(b, c, read)
		defer followers[i].stop()
		followers[i].await(read.warmUp)
	}
	began := make([]time.Duration, len(clients))
	for i, f := range followers {
		began[i] = usage.ProcessCPU(f.process.Pid)
	}

	var feeding sync.WaitGroup
	defer feeding.Wait()
	feeding.Go(func() {
		tick := time.NewTicker(tailTick)
		defer tick.Stop()
		for range tailTicks {
			<-tick.C
			feed.write(tailBatches, tailBatchRecords)
		}
	})
	results := make([]measures, len(clients))
	for i, f := range followers {
		f.await(read.records - 1)
		results[i] = measures{"µs": (usage.ProcessCPU(f.process.Pid) - began[i]).Seconds() * 1e6 / records}
	}
	return results
}

type tailFeed struct {
	b      *testing.B
	client *kgo.Client
	shape  dataset.Shape
	random *rand.Rand
	next   int32 // partition
}

func newTailFeed(b *testing.B, broker, topic string, shape dataset.Shape) *tailFeed {
	codec := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "zstd": kgo.ZstdCompression()}[shape.Codec]
	opts := []kgo.Opt{
		kgo.SeedBrokers(broker), kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing(), kgo.ProducerBatchCompression(codec),
	}
	if shape.Aborted > 0 {
		opts = append(opts, kgo.TransactionalID(topic))
	}
	client, err := kgo.NewClient(opts...)
	require.NoError(b, err)
	return &tailFeed{b: b, client: client, shape: shape, random: rand.New(rand.NewPCG(1, 2))}
}

func (f *tailFeed) write(batches, records int) {
	ctx, transactional := f.b.Context(), f.shape.Aborted > 0
	if transactional {
		assert.NoError(f.b, f.client.BeginTransaction())
	}
	for range batches {
		for range records {
			r := &kgo.Record{Partition: f.next, Key: fmt.Append(nil, f.random.Uint32()), Value: dataset.Value(f.random, f.shape.ValueBytes)}
			f.client.Produce(ctx, r, func(_ *kgo.Record, err error) { assert.NoError(f.b, err) })
		}
		f.next = (f.next + 1) % f.shape.Partitions
	}
	assert.NoError(f.b, f.client.Flush(ctx))
	if transactional {
		assert.NoError(f.b, f.client.EndTransaction(ctx, kgo.TryCommit))
	}
}

// follower is a running client whose output shows how many records it has read.
type follower struct {
	b       *testing.B
	process *os.Process
	stop    func()
	lines   *bufio.Scanner
	// printsEach is set for rcc, which has a line for each record. The others print their count.
	printsEach bool
	records    int
}

func follow(b *testing.B, c timedClient, read timedRead) *follower {
	cmd := c.command(b, read)
	cmd.Stderr = os.Stderr
	output, err := cmd.StdoutPipe()
	require.NoError(b, err)
	require.NoError(b, cmd.Start())
	return &follower{b: b, process: cmd.Process, lines: bufio.NewScanner(output), printsEach: c.kind == "rcc", stop: func() {
		_ = cmd.Process.Kill() // it fails only if the client has, which await reports
		_ = cmd.Wait()
	}}
}

func (f *follower) await(records int) {
	for f.records < records {
		require.True(f.b, f.lines.Scan(), "a client has ended")
		f.records++
		if !f.printsEach {
			f.records, _ = strconv.Atoi(f.lines.Text()) // any other line is skipped
		}
	}
}

// reportWidth reports the medians of the rounds. narrowest has each client's ratio at the fewest partitions.
func reportWidth(b *testing.B, clients []timedClient, round func() []measures, narrowest map[string]float64, isNarrowest bool) {
	samples := make(map[string][]float64)
	for b.Loop() {
		results := round()
		for i, c := range clients {
			add := func(unit string, value float64) { samples[c.name+unit] = append(samples[c.name+unit], value) }
			add("-µs", results[i]["µs"])
			if peak := results[i]["peak-RSS"]; peak > 0 {
				add("-peak-MB", peak)
			}
			if kgo := slices.IndexFunc(clients, func(k timedClient) bool { return k.poll == c.poll }); kgo != i {
				add("/kgo", results[i]["µs"]/results[kgo]["µs"])
			}
		}
	}
	b.ReportMetric(0, "ns/op")
	for name, values := range samples {
		median := stats.Percentile(values, 50)
		b.ReportMetric(median, name)
		switch client, isRatio := strings.CutSuffix(name, "/kgo"); {
		case isRatio && isNarrowest:
			narrowest[client] = median
		case isRatio && narrowest[client] > 0:
			b.ReportMetric(median/narrowest[client], client+"-growth")
		}
	}
}
