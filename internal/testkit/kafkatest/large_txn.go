package kafkatest

import (
	"context"
	"fmt"
	"iter"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

// LargeTxnRecords is the number of records in the transaction of [Cluster.ReadLargeTxn]. Each has 1 kB.
const LargeTxnRecords = 120_000

// ReadSource says where and as whom a [ReadFunc] reads.
type ReadSource struct {
	Topic, ClientID string
	Dial            func(ctx context.Context, network, address string) (net.Conn, error)
}

// KgoOptions returns the options with which kgo or the consumer reads the source at read_committed.
func (s ReadSource) KgoOptions() []kgo.Opt {
	return []kgo.Opt{kgo.ConsumeTopics(s.Topic), kgo.ClientID(s.ClientID), kgo.Dialer(s.Dial), kgo.FetchIsolationLevel(kgo.ReadCommitted())}
}

// ReadFunc creates a client. The sequence has the offsets of its records from the log start, and then closes it.
type ReadFunc func(context.Context, ReadSource) iter.Seq2[int64, error]

// Poller is a kgo.Client or a consumer.
type Poller interface {
	PollFetches(context.Context) kgo.Fetches
	Close()
}

// PolledOffsets returns the sequence of a [ReadFunc].
func PolledOffsets(ctx context.Context, client Poller) iter.Seq2[int64, error] {
	return func(yield func(int64, error) bool) {
		defer client.Close()
		for {
			fetches := client.PollFetches(ctx)
			for r := range fetches.RecordsAll() {
				if !yield(r.Offset, nil) {
					return
				}
			}
			if err := fetches.Err(); err != nil && !yield(-1, err) {
				return
			}
		}
	}
}

// ThrottledRead is the result of one client in [Cluster.ReadLargeTxn].
type ThrottledRead struct {
	FirstRecord, LastRecord time.Duration // after the start of the read
	Records                 int
	ResponseBytes           int64
}

func (r ThrottledRead) String() string {
	return fmt.Sprintf("%d records, the first after %.1f s and the last after %.1f s; %.1f MB downloaded",
		r.Records, r.FirstRecord.Seconds(), r.LastRecord.Seconds(), float64(r.ResponseBytes)/1e6)
}

// ReadLargeTxn commits one transaction of 120 MB to a new topic. kgo and the given clients then read it at once, each
// under its own quota of 4 MB/s, while DeleteRecords follows at 2.5 MB/s. kgo must get all records.
func (c *Cluster) ReadLargeTxn(t testing.TB, clients ...ReadFunc) (byKgo ThrottledRead, byClients []ThrottledRead) {
	t.Helper()
	const quota, deletedPerSecond, batchRecords = 4e6, 2500, 100
	topic := c.Topic(t, TopicConfig{})
	producer := c.Producer(t, ProducerConfig{TransactionalID: Name(t), Timeout: 5 * Timeout})
	batch := Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, batchRecords)...)
	for range LargeTxnRecords / batchRecords {
		producer.Produce(t, topic, 0, batch)
	}
	producer.Commit(t)
	c.WaitLSO(t, topic, 0, LargeTxnRecords+1)

	clients = append(slices.Clip(clients), func(ctx context.Context, s ReadSource) iter.Seq2[int64, error] {
		return PolledOffsets(ctx, c.Client(t, s.KgoOptions()...))
	})
	ctx, cancel := context.WithTimeout(t.Context(), 3*Timeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	readers := make([]throttledReader, len(clients))
	for i, open := range clients {
		r := &readers[i]
		r.offsets = open(ctx, ReadSource{Topic: topic, ClientID: c.ClientWithQuota(t, quota), Dial: r.dial})
		wg.Go(r.run)
	}

	for i := range readers { // otherwise a slow start would lose the first records
		Wait(t, "the first batch", func(context.Context) (string, bool) {
			n := readers[i].received.Load()
			return fmt.Sprint(n, " bytes"), n > batchRecords*1000
		})
	}
	pace := time.NewTicker(time.Second)
	defer pace.Stop()
	deleted := int64(0)
	for i := range readers {
		for !readers[i].done.Load() {
			<-pace.C
			deleted = min(deleted+deletedPerSecond, LargeTxnRecords-1) // the last record ends each read
			c.DeleteRecords(t, topic, 0, deleted)
		}
		require.NoError(t, readers[i].err, "client %d after %v", i, readers[i].result)
		byClients = append(byClients, readers[i].result)
	}
	byKgo = byClients[len(clients)-1]
	require.Equal(t, LargeTxnRecords, byKgo.Records, "kgo's records")
	return byKgo, byClients[:len(clients)-1]
}

// throttledReader measures one read. result and err are valid once done is set.
type throttledReader struct {
	offsets  iter.Seq2[int64, error]
	received atomic.Int64
	done     atomic.Bool
	result   ThrottledRead
	err      error
}

func (r *throttledReader) run() {
	defer r.done.Store(true)
	began, last := time.Now(), int64(-1)
	for offset, err := range r.offsets {
		if err == nil && offset <= last {
			err = fmt.Errorf("offset %d follows %d", offset, last)
		}
		r.err = err
		if err != nil {
			break
		}
		last = offset
		r.result.Records++
		r.result.LastRecord = time.Since(began)
		if r.result.Records == 1 {
			r.result.FirstRecord = r.result.LastRecord
		}
		if offset == LargeTxnRecords-1 {
			break
		}
	}
	r.result.ResponseBytes = r.received.Load()
}

func (r *throttledReader) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return countingConn{conn, &r.received}, nil
}

type countingConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}
