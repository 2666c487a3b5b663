package bench

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/paired"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

const (
	// quietEnv makes the test binary a group member. It has a client, a broker, a topic and a group.
	quietEnv                = "BENCH_QUIET_MEMBER"
	quietStart, quietWindow = 5 * time.Second, 20 * time.Second
)

var quietClients = []string{"kgo", "rc", "rc-wait-3s", "worker"}

func TestMain(m *testing.M) {
	if args := strings.Fields(os.Getenv(quietEnv)); len(args) == 4 {
		runQuietMember(args[0], kgo.SeedBrokers(args[1]), kgo.ConsumeTopics(args[2]), kgo.ConsumerGroup(args[3]))
		return
	}
	m.Run()
}

type fetchCount struct{ atomic.Int64 }

func (c *fetchCount) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() {
		c.Add(1)
	}
}

// runQuietMember prints its percentage of a core, and its Fetch requests and records a second.
func runQuietMember(client string, opts ...kgo.Opt) {
	var fetches fetchCount
	var records atomic.Int64
	opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.WithHooks(&fetches))
	go func() { log.Fatal(consumeForever(client, opts, &records)) }()
	time.Sleep(quietStart)
	before := usage.CPU()
	fetches.Store(0)
	records.Store(0)
	time.Sleep(quietWindow)
	seconds := quietWindow.Seconds()
	fmt.Println(100*(usage.CPU()-before).Seconds()/seconds, float64(fetches.Load())/seconds, float64(records.Load())/seconds)
}

func consumeForever(client string, opts []kgo.Opt, records *atomic.Int64) (err error) {
	var poller interface {
		PollFetches(context.Context) kgo.Fetches
	}
	switch client {
	case "kgo":
		poller, err = kgo.NewClient(opts...)
	case "rc":
		poller, err = rcconsumer.New(opts...)
	case "rc-wait-3s":
		poller, err = rcconsumer.New(append(opts, kgo.FetchMaxWait(3*time.Second))...)
	default:
		w, err := rcworker.New(rcworker.Config{Concurrency: 64, Handle: func(context.Context, *kgo.Record) error {
			records.Add(1)
			return nil
		}}, opts...)
		if err != nil {
			return err
		}
		return w.Run(context.Background())
	}
	for err == nil {
		fetches := poller.PollFetches(context.Background())
		records.Add(int64(fetches.NumRecords()))
		err = fetches.Err()
	}
	return err
}

// BenchmarkQuietTail measures group members on their defaults at the end of six partitions, which get
// no record, or one from each of four producers that commit every 100 ms. All clients run at once, each in a process.
func BenchmarkQuietTail(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{})
	for _, producers := range []int{0, 4} {
		b.Run(fmt.Sprint(producers, "-producers"), func(b *testing.B) {
			samples := make(map[string][]float64)
			for b.Loop() {
				results := measureQuietMembers(b, c, producers)
				for i, r := range results {
					require.InDelta(b, 10*producers, r.records, float64(producers), quietClients[i])
					for unit, value := range map[string]float64{"-%core": r.core, "-fetches/s": r.fetches, "/kgo": r.core / results[0].core} {
						samples[quietClients[i]+unit] = append(samples[quietClients[i]+unit], value)
					}
				}
			}
			b.ReportMetric(0, "ns/op")
			delete(samples, "kgo/kgo")
			for unit, values := range samples {
				value := stats.Percentile(values, 50)
				if strings.HasSuffix(unit, "/kgo") {
					mean, margin := paired.Mean(values)
					value = mean
					b.ReportMetric(margin, unit+"±")
				}
				b.ReportMetric(value, unit)
			}
		})
	}
}

type quietResult struct{ core, fetches, records float64 }

func measureQuietMembers(b *testing.B, c *kafkatest.Cluster, producers int) []quietResult {
	const partitions = 6
	topic := c.Topic(b, kafkatest.TopicConfig{Partitions: partitions})
	writers := overlappingProducers(b, c, topic, producers)
	results := make([]quietResult, len(quietClients))
	var members sync.WaitGroup
	for i, client := range quietClients {
		members.Go(func() {
			cmd := exec.CommandContext(b.Context(), os.Args[0])
			cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s %s %s %s-%[2]s", quietEnv, client, c.Addrs()[0], topic, topic))
			cmd.Stderr = os.Stderr
			if output, err := cmd.Output(); assert.NoError(b, err) {
				_, err = fmt.Sscan(string(output), &results[i].core, &results[i].fetches, &results[i].records)
				assert.NoError(b, err)
			}
		})
	}
	ticks := time.Tick(100 * time.Millisecond / time.Duration(max(1, producers)))
	for turn, began := 0, time.Now(); producers > 0 && time.Since(began) < quietStart+quietWindow+time.Second; turn++ {
		<-ticks
		p := writers[turn%producers]
		if turn >= producers {
			p.Commit(b)
		}
		p.Produce(b, topic, int32(turn%partitions), kafkatest.Values(strings.Repeat("x", 100)))
	}
	members.Wait()
	return results
}
