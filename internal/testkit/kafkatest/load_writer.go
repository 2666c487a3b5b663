package kafkatest

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// writeTimeout is how long a writer waits for the cluster before abandoning a
// transaction.
const writeTimeout = 90 * time.Second

// loadWriter is one producer of a [Load]. Only its goroutine and its produce
// callbacks access it while it runs.
type loadWriter struct {
	load    *Load
	id      uint16
	txnID   string // empty for a non-transactional producer
	timeout time.Duration
	r       *rand.Rand
	client  *kgo.Client
	txn     uint32
	index   uint16

	replaced int // number of times the client was recreated
}

var loadCodecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.NoCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(), kgo.SnappyCompression(), kgo.GzipCompression(),
}

func (w *loadWriter) connect() (err error) {
	opts := []kgo.Opt{
		kgo.SeedBrokers(w.load.cluster.Addrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.ProduceRequestTimeout(5 * time.Second),
		kgo.RequestTimeoutOverhead(3 * time.Second),
		kgo.ProducerBatchCompression(loadCodecs[int(w.id)%len(loadCodecs)]),
	}
	if w.txnID != "" {
		opts = append(opts, kgo.TransactionalID(w.txnID), kgo.TransactionTimeout(w.timeout))
	}
	w.client, err = kgo.NewClient(opts...)
	return err
}

// replaceClient recreates the client, as a restarted application would.
func (w *loadWriter) replaceClient() {
	w.client.Close()
	if err := w.connect(); err != nil {
		panic(err) // the same options were accepted before
	}
	w.replaced++
}

func (w *loadWriter) run() {
	for w.load.ctx.Err() == nil {
		if w.txnID == "" {
			w.writeNonTransactional()
		} else {
			w.writeTransaction()
		}
		select {
		case <-w.load.ctx.Done():
		case <-time.After(30*time.Millisecond + time.Duration(w.r.Int64N(int64(w.load.config.Pause)))):
		}
	}
}

// writeNonTransactional produces and flushes a few records.
func (w *loadWriter) writeNonTransactional() {
	ctx, cancel := context.WithTimeout(context.Background(), writeTimeout)
	defer cancel()
	w.index = 0
	w.txn++ // keeps stamps unique
	w.produce(1+w.r.IntN(10), nil)
	if err := w.client.Flush(ctx); err != nil {
		w.load.logf("writer %d: flush: %v", w.id, err)
		w.replaceClient()
	}
}

// produce writes n records to random partitions. For non-transactional writes,
// failed is nil.
func (w *loadWriter) produce(n int, failed *atomic.Bool) {
	for range n {
		s := Stamp{Writer: w.id, Txn: w.txn, Index: w.index}
		w.index++
		rec := &kgo.Record{
			Topic: w.load.config.Topic, Partition: w.r.Int32N(w.load.config.Partitions),
			Key: s.key(), Value: s.Value(w.r.IntN(w.load.config.Padding)),
		}
		w.client.Produce(context.Background(), rec, func(r *kgo.Record, err error) {
			switch {
			case err == nil:
				w.load.ledger.recordAck(r.Partition, Entry{r.Offset, s}, failed == nil)
			case failed != nil:
				failed.Store(true)
			}
		})
	}
}

// writeTransaction writes one transaction and randomly commits or aborts it.
func (w *loadWriter) writeTransaction() {
	ctx, cancel := context.WithTimeout(context.Background(), writeTimeout)
	defer cancel()
	if err := w.client.BeginTransaction(); err != nil {
		w.load.logf("writer %d: begin: %v", w.id, err)
		w.replaceClient()
		return
	}
	w.index = 0
	w.txn++
	key := txnKey{w.id, w.txn}
	w.load.ledger.updateTxn(key, func(*txnState) {})
	var failed atomic.Bool
	shouldCommit := w.r.IntN(100) < 65
	w.writeBatches(ctx, &failed)
	if shouldCommit || w.r.IntN(2) == 0 {
		if err := w.client.Flush(ctx); err != nil {
			failed.Store(true)
		}
	}
	if shouldCommit && !failed.Load() && w.commit(ctx, key) {
		return
	}
	w.abort(ctx)
}

// writeBatches produces a few groups of records, with random flushes in between.
func (w *loadWriter) writeBatches(ctx context.Context, failed *atomic.Bool) {
	for range 1 + w.r.IntN(4) {
		w.produce(1+w.r.IntN(12), failed)
		if w.r.IntN(3) == 0 {
			if err := w.client.Flush(ctx); err != nil {
				failed.Store(true)
			}
		}
	}
}

func (w *loadWriter) commit(ctx context.Context, key txnKey) bool {
	w.load.ledger.updateTxn(key, func(n *txnState) { n.CommitRequested = true })
	if err := w.client.EndTransaction(ctx, kgo.TryCommit); err != nil {
		w.load.logf("writer %d, transaction %d: commit: %v", w.id, w.txn, err)
		return false
	}
	w.load.ledger.updateTxn(key, func(n *txnState) { n.ConfirmedAt = time.Now() })
	return true
}

func (w *loadWriter) abort(ctx context.Context) {
	err := w.client.AbortBufferedRecords(ctx)
	if err == nil {
		err = w.client.EndTransaction(ctx, kgo.TryAbort)
	}
	if err != nil {
		w.load.logf("writer %d, transaction %d: abort: %v", w.id, w.txn, err)
		w.replaceClient()
	}
}
