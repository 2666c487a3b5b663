package bench

import (
	"bufio"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// exporterProcess is a running rcc exporter.
type exporterProcess struct {
	pid int
	url string
}

func startExporter(b *testing.B, rcc string, args ...string) exporterProcess {
	cmd := exec.CommandContext(b.Context(), rcc, append([]string{"exporter", "--listen", "0"}, args...)...)
	stderr, err := cmd.StderrPipe()
	require.NoError(b, err)
	require.NoError(b, cmd.Start())
	b.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	line, err := bufio.NewReader(stderr).ReadString('\n')
	require.NoError(b, err)
	return exporterProcess{cmd.Process.Pid, regexp.MustCompile(`http://\S+`).FindString(line)}
}

// await scrapes until n collections have ended, and returns the sum and count of each metric.
func (e exporterProcess) await(b *testing.B, n int, every time.Duration) (sums map[string]float64, counts map[string]int) {
	for ; sums["rcc_exporter_collections_total"] < float64(n); time.Sleep(every) {
		req, err := http.NewRequestWithContext(b.Context(), http.MethodGet, e.url, nil)
		require.NoError(b, err)
		resp, err := http.DefaultClient.Do(req)
		require.NoError(b, err)
		sums = map[string]float64{}
		counts = map[string]int{}
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			line := lines.Text()
			name := line[:strings.IndexAny(line, "{ ")]
			value, _ := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64) // a comment has none
			sums[name] = sums[name] + value
			counts[name] = counts[name] + 1
			if name == "rcc_exporter_collections_total" && value < float64(n) {
				break // parsing the rest would slow the collection
			}
		}
		require.NoError(b, resp.Body.Close())
	}
	return sums, counts
}

// fillTransactions writes n transactions with one record of 1 kB in each partition.
func fillTransactions(b *testing.B, c *kafkatest.Cluster, topics []string, partitions int32, n int) {
	producer := c.Client(b, kgo.TransactionalID("writer"), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ManualFlushing(), kgo.MaxBufferedRecords(len(topics)*int(partitions)))
	value := make([]byte, 1000)
	for range n {
		require.NoError(b, producer.BeginTransaction())
		for _, topic := range topics {
			for p := range partitions {
				producer.Produce(b.Context(), &kgo.Record{Topic: topic, Partition: p, Value: value}, nil)
			}
		}
		require.NoError(b, producer.Flush(b.Context()))
		require.NoError(b, producer.EndTransaction(b.Context(), kgo.TryCommit))
	}
}

func commitAt(b *testing.B, c *kafkatest.Cluster, group, topic string, partitions int32, offset int64) error {
	var offsets kadm.Offsets
	for p := range partitions {
		offsets.AddOffset(topic, p, offset, -1)
	}
	return c.Admin().CommitAllOffsets(b.Context(), group, offsets)
}

// BenchmarkExporter collects 100,000 rows of 200 groups from one kfake broker with 20 ms per
// request. The groups of a topic are at different batches, and every row needs a read. The
// read budget spreads those over several collections; the steady one is the first that reads nothing.
// The process metrics are taken before a page is encoded, so a CPU time includes the previous page.
// Run it with -benchtime 1x.
func BenchmarkExporter(b *testing.B) {
	const groups, partitions = 200, 500
	rcc := buildRcc(b)
	for _, topicCount := range []int{1, 20, 200} {
		b.Run(fmt.Sprint("topics=", topicCount), func(b *testing.B) {
			var topics []string
			for i := range topicCount {
				topics = append(topics, fmt.Sprint("topic-", i))
			}
			c := kafkatest.Fake(b, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(partitions, topics...), kfake.ListenFn(listenSlowly)}})
			fillTransactions(b, c, topics, partitions, groups/topicCount)
			var commits errgroup.Group
			for g := range groups {
				commits.Go(func() error {
					return commitAt(b, c, fmt.Sprint("group-", g), topics[g%topicCount], partitions, int64(g/topicCount*2))
				})
			}
			require.NoError(b, commits.Wait())
			var fetches atomic.Int64
			c.Fake().ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
				fetches.Add(1)
				return nil, nil, false
			})
			e := startExporter(b, rcc, "-b", c.Addrs()[0], "--interval", "10s")
			var cpu float64 // up to the previous collection
			for n, steady := 1, false; !steady; n++ {
				sums, counts := e.await(b, n, 250*time.Millisecond)
				require.InDelta(b, n, sums["rcc_exporter_collections_total"], 0, "the machine is too busy to see each collection")
				require.Equal(b, groups*partitions, counts["rcc_group_readable_lag_seconds"])
				require.Zero(b, sums["rcc_exporter_errors_total"])
				fetched := fetches.Swap(0)
				steady = n > 3 && fetched == 0
				name := map[int]string{1: "first", 2: "second", 3: "third"}[n]
				if steady {
					name = "steady"
				}
				if fetched > 0 {
					b.ReportMetric(float64(n), "last-reading-collection")
				}
				if name != "" {
					b.ReportMetric(sums["rcc_exporter_last_collection_duration_seconds"], name+"-s")
					b.ReportMetric(float64(fetched), name+"-fetches")
					b.ReportMetric(sums["process_cpu_seconds_total"]-cpu, name+"-cpu-s")
				}
				cpu = sums["process_cpu_seconds_total"]
			}
			b.ReportMetric(float64(usage.PeakKiB(e.pid))*1024/1e6, "peak-MB")
		})
	}
}

// BenchmarkExporterChurn reports the resident memory over 1,000 collections of 20 groups with
// 100 partitions each, of which one is replaced per collection. Run it with -benchtime 1x.
func BenchmarkExporterChurn(b *testing.B) {
	const topic, partitions, groups, transactions = "orders", 100, 20, 50
	c := kafkatest.Fake(b, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(partitions, topic)}})
	fillTransactions(b, c, []string{topic}, partitions, transactions)
	e := startExporter(b, buildRcc(b), "-b", c.Addrs()[0], "--interval", "100ms")
	for n := 1; n <= 1000; n++ {
		require.NoError(b, commitAt(b, c, fmt.Sprint("group-", n), topic, partitions, int64(n%(2*transactions))))
		if n > groups {
			_, err := c.Admin().DeleteGroup(b.Context(), fmt.Sprint("group-", n-groups))
			require.NoError(b, err)
		}
		if _, counts := e.await(b, n, 50*time.Millisecond); n == 100 || n%500 == 0 {
			require.InDelta(b, groups, counts["rcc_group_members"], 1)
			b.ReportMetric(float64(usage.PeakKiB(e.pid))*1024/1e6, fmt.Sprint("peak-MB-at-", n))
		}
	}
}
