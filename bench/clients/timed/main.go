// Timed reads a number of records from the start of a topic, for the benchmarks of markers and interfaces, and prints a JSON report.
// It imports only packages that were released, so that it builds against an earlier release too.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rckafkago"
	"example.com/readcommitted/rcworker"
)

// meter counts the traffic and the records of a client.
type meter struct {
	received, fetches atomic.Int64
	records, wanted   int
	partitions        int // for the client "readers"
	pollSize          int // 0 for no limit
	warmUp            int // the records after which a line is printed, or 0
	tails             bool
	ages              []time.Duration // only while tailing
}

func (m *meter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() {
		m.fetches.Add(1)
	}
}

type countedConn struct {
	net.Conn
	meter *meter
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.meter.received.Add(int64(n))
	return n, err
}

func (m *meter) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return countedConn{conn, m}, nil
}

func (m *meter) add(written time.Time) {
	m.records++
	m.announce(m.records)
	if m.tails {
		m.ages = append(m.ages, time.Since(written))
	}
}

// announce tells the benchmark when the warm-up has ended and when one record is left, so that it can take the CPU time in between.
func (m *meter) announce(records int) {
	if m.warmUp > 0 && (records == m.warmUp || records == m.wanted-1) {
		fmt.Println(records)
	}
}

type poller interface {
	PollRecords(context.Context, int) kgo.Fetches
}

func (m *meter) poll(client poller, records int) (err error) {
	for m.records < records && err == nil {
		fetches := client.PollRecords(context.Background(), m.pollSize)
		fetches.EachRecord(func(r *kgo.Record) { m.add(r.Timestamp) })
		err = fetches.Err()
	}
	return err
}

func (m *meter) iterate(c *rcconsumer.Consumer, records int) error {
	for r, err := range c.Records(context.Background()) {
		if err != nil {
			return err
		}
		m.add(r.Timestamp)
		if m.records == records {
			break
		}
	}
	return nil
}

// readEach has a reader for each partition. All partitions have the same number of records.
func (m *meter) readEach(config kafka.ReaderConfig, opts []kgo.Opt, records int) error {
	var running sync.WaitGroup
	errs := make([]error, m.partitions)
	for partition := range m.partitions {
		config.Partition = partition
		reader, err := rckafkago.NewReaderWithOptions(config, opts...)
		running.Go(func() {
			for n := 0; err == nil && n < records/m.partitions; n++ {
				_, err = reader.ReadMessage(context.Background())
			}
			errs[partition] = err
		})
	}
	running.Wait()
	m.records = records
	return errors.Join(errs...)
}

// slowCalls is the distance between the calls of a slow handler that sleep. A sleep in each would hide the worker's CPU time.
const slowCalls = 64

// work runs a worker. With one handler, that takes no time. Several are slower than the broker, so the buffer fills.
func (m *meter) work(cfg rcworker.Config, opts []kgo.Opt, records int) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var handled atomic.Int64
	slow := cfg.Concurrency > 1
	cfg.Handle = func(context.Context, *kgo.Record) error {
		n := int(handled.Add(1))
		m.announce(n)
		if n == records {
			stop()
		} else if slow && n%slowCalls == 0 {
			time.Sleep(time.Millisecond)
		}
		return nil
	}
	worker, err := rcworker.New(cfg, opts...)
	if err != nil {
		return err
	}
	err = worker.Run(ctx)
	m.records = int(handled.Load())
	return err
}

func (m *meter) read(client, broker, topic, clientID string, records int) error {
	shared := []kgo.Opt{kgo.ClientID(clientID), kgo.Dialer(m.dial), kgo.WithHooks(m)}
	opts := append(slices.Clone(shared), kgo.SeedBrokers(broker), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	switch client {
	case "kgo":
		c, err := kgo.NewClient(opts...)
		if err != nil {
			return err
		}
		return m.poll(c, records)
	case "rckafkago":
		config := kafka.ReaderConfig{Brokers: []string{broker}, Topic: topic, GroupID: clientID, CommitInterval: time.Second, MaxBytes: 10e6}
		reader, err := rckafkago.NewReaderWithOptions(config, shared...)
		for err == nil && m.records < records {
			var message kafka.Message
			message, err = reader.ReadMessage(context.Background())
			m.add(message.Time)
		}
		return err
	case "readers":
		return m.readEach(kafka.ReaderConfig{Brokers: []string{broker}, Topic: topic, MaxBytes: 10e6}, shared, records)
	case "rcworker":
		return m.work(rcworker.Config{}, append(opts, kgo.ConsumerGroup(clientID)), records)
	case "slowworker":
		return m.work(rcworker.Config{Concurrency: 16}, append(opts, kgo.ConsumerGroup(clientID)), records)
	case "orderedworker": // it pauses each partition after a poll or two
		return m.work(rcworker.Config{Concurrency: 16, Order: rcworker.ByPartition}, append(opts, kgo.ConsumerGroup(clientID)), records)
	case "required":
		opts = append(opts, rcconsumer.RequireMarkers())
	case "512MiB":
		opts = append(opts, rcconsumer.BufferBytes(512<<20))
	}
	c, err := rcconsumer.New(opts...)
	if err != nil {
		return err
	}
	if client == "records" {
		return m.iterate(c, records)
	}
	return m.poll(c, records)
}

func main() {
	var m meter
	client := flag.String("client", "rc", "kgo, rc, records, required, 512MiB, rcworker, slowworker, orderedworker, rckafkago or readers")
	broker := flag.String("broker", "", "a seed address")
	topic := flag.String("topic", "", "the topic")
	clientID := flag.String("id", "timed", "the client ID, and any group")
	flag.IntVar(&m.wanted, "records", 0, "how many to read")
	flag.IntVar(&m.pollSize, "poll", 0, "the limit of a poll of kgo or rc")
	flag.IntVar(&m.warmUp, "warm-up", 0, "print the number of records at this one, and before the last")
	profile := flag.String("cpuprofile", "", "a file for a CPU profile")
	flag.IntVar(&m.partitions, "partitions", 1, "of the topic")
	flag.BoolVar(&m.tails, "ages", false, "report the ages of the records")
	heap := flag.Int("heap", 0, "MiB of live objects, which make garbage collections rarer")
	flag.Parse()

	if *profile != "" {
		file, err := os.Create(*profile)
		if err != nil {
			log.Fatal(err)
		}
		if err := pprof.StartCPUProfile(file); err != nil {
			log.Fatal(err)
		}
	}
	ballast := make([]byte, *heap<<20)
	defer runtime.KeepAlive(ballast)
	if err := m.read(*client, *broker, *topic, *clientID, m.wanted); err != nil {
		log.Fatal(err)
	}
	if m.records != m.wanted {
		log.Fatalf("got %d records, not %d", m.records, m.wanted)
	}
	pprof.StopCPUProfile()
	report := map[string]float64{"MB": float64(m.received.Load()) / 1e6, "fetches": float64(m.fetches.Load())}
	report["peak-RSS"] = float64(usage.PeakKiB(os.Getpid())) * 1024 / 1e6
	if m.tails {
		slices.Sort(m.ages)
		report["p50-ms"] = m.ages[len(m.ages)/2].Seconds() * 1000
		report["p99-ms"] = m.ages[len(m.ages)*99/100].Seconds() * 1000
	}
	if err := json.NewEncoder(os.Stdout).Encode(report); err != nil {
		log.Fatal(err)
	}
}
