package systemtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The cleaner leaves the same signs as a lost marker does: offset gaps, emptied markers and skipped epochs.
// Some readers are held up within transactions, until it has removed their waiting batches and those batches'
// markers. Others read the log again and again, while it is written and cleaned.
func TestRealMarkerWaitsDuringCompaction(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Config: map[string]string{
		"segment.ms": "100", "delete.retention.ms": "100", "min.cleanable.dirty.ratio": "0",
	}})
	load := newCleanerLoad(t, l)
	load.write(t, 300)
	load.finish(t)
	original := l.layout(t)

	readers, unlimited := newCleanerReaders(t, l), newCleanerReaders(t, l, rcconsumer.RequireMarkers())
	for i := range 36 {
		readers.startHeld(t, cleanerLimits[i%len(cleanerLimits)], int32(2+i/3), i%2 == 0)
	}
	for _, limits := range append([][]kgo.Opt{nil}, cleanerLimits...) {
		readers.startRepeating(t, limits)
	}
	for i := range 6 {
		unlimited.startHeld(t, cleanerLimits[i%len(cleanerLimits)], int32(3+2*i), i%2 == 0)
	}
	unlimited.startRepeating(t, cleanerLimits[0])
	altered, err := l.c.Admin().AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, l.topic)
	require.NoError(t, err)
	require.NoError(t, altered[0].Err)

	var removed removals
	kafkatest.Wait(t, "the cleaner to remove waiting batches and their markers", func(context.Context) (string, bool) {
		load.write(t, 20)
		removed = readers.countRemovals(original, l.layout(t))
		return fmt.Sprintf("%+v", removed), removed.withMarker >= len(readers.held)/4 && removed.misleading > 0
	})
	t.Logf("of %d held readers: %+v", len(readers.held), removed)
	readers.release()
	unlimited.release()
	load.write(t, kafkatest.ByTier(300, 300, 3000))
	kafkatest.Wait(t, "offset gaps, emptied markers, and fenced and timed-out producers", func(context.Context) (string, bool) {
		load.write(t, 20)
		gaps, emptied := l.layout(t).compactionSigns()
		state := fmt.Sprintf("%d gaps, %d emptied markers, transactions %v", gaps, emptied, load.ended)
		return state, gaps > 0 && (emptied > 0 || !load.hasVersion2) && load.ended[fenced] > 0 && load.ended[txnTimeout] > 0
	})
	load.finish(t)
	readers.verify(t)
	unlimited.verify(t)
	gaps, emptied := l.layout(t).compactionSigns()
	t.Logf("transactions %v; the log has %d gaps and %d emptied markers", load.ended, gaps, emptied)
}

// cleanerLimits split transactions among responses.
var cleanerLimits = [][]kgo.Opt{
	{kgo.FetchMaxPartitionBytes(1)},
	{kgo.FetchMaxPartitionBytes(700), rcconsumer.BufferBytes(20_000)},
	{kgo.FetchMaxPartitionBytes(1500), rcconsumer.BufferBytes(1)},
}

// cleanerLoad writes overlapping transactions. Most of their records are soon overwritten.
type cleanerLoad struct {
	l           *expectedLog
	r           *rand.Rand
	plain       *writer
	writers     [4]cleanerWriter
	ended       map[txnOutcome]int
	hasVersion2 bool // without it, the cleaner rarely keeps an emptied marker
}

type cleanerWriter struct {
	*writer
	config kafkatest.ProducerConfig
	open   bool
}

var overwrittenKeys = []string{"a", "b", "c"}

func newCleanerLoad(t *testing.T, l *expectedLog) *cleanerLoad {
	newest := l.c.TransactionVersion(t)
	load := &cleanerLoad{
		l: l, r: rand.New(rand.NewPCG(testseed.Add(t, 1), 0)), plain: l.nonTxnWriter(t, "plain"),
		ended: map[txnOutcome]int{}, hasVersion2: newest >= 2,
	}
	load.plain.keys = overwrittenKeys
	for i := range load.writers {
		config := kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), TransactionVersion: min(newest, int16(1+i%2))}
		load.writers[i] = cleanerWriter{writer: l.writer(t, fmt.Sprint("w", i), config), config: config}
	}
	return load
}

// write takes random steps, each of which writes about one batch.
func (load *cleanerLoad) write(t *testing.T, steps int) {
	for range steps {
		switch w := &load.writers[load.r.IntN(len(load.writers))]; {
		case load.r.IntN(10) == 0:
			load.plain.batch(t, 0, len(overwrittenKeys))
		case !w.open && load.r.IntN(40) == 0:
			load.timeOut(t, w)
		case !w.open:
			w.begin([]txnOutcome{commit, commit, commit, commit, abort, abort, abort, fenced}[load.r.IntN(8)])
			w.open = true
			load.batch(t, w)
		case load.r.IntN(3) == 0:
			load.end(t, w)
		default:
			load.batch(t, w)
		}
	}
}

func (load *cleanerLoad) batch(t *testing.T, w *cleanerWriter) {
	w.keys = overwrittenKeys
	if load.r.IntN(6) == 0 {
		w.keys = []string{fmt.Sprint("unique ", load.l.end(0)), "b", "c"}
	}
	w.batch(t, 0, 1+load.r.IntN(3))
}

func (load *cleanerLoad) end(t *testing.T, w *cleanerWriter) {
	if w.outcome == fenced {
		w.p = load.l.c.Producer(t, w.config)
		w.recordMarkers()
	} else {
		w.end(t)
	}
	w.open = false
	load.ended[w.outcome]++
	if load.r.IntN(12) == 0 { // the cleaner empties a producer's last marker instead of removing it
		w.config.TransactionalID = kafkatest.Name(t)
		w.p = load.l.c.Producer(t, w.config)
	}
}

// timeOut lets the coordinator abort a transaction. The writer then continues with the same producer ID.
func (load *cleanerLoad) timeOut(t *testing.T, w *cleanerWriter) {
	l, config := load.l, w.config
	config.Timeout = 200 * time.Millisecond
	p := l.c.Producer(t, config)
	if config.TransactionVersion == 1 {
		p.Add(t, l.topic, 0)
	}
	w.keys = overwrittenKeys
	values, batch := w.begin(txnTimeout).next(2)
	if base, err := p.TryProduce(t.Context(), l.topic, 0, batch); err == nil { // the timeout may come first
		l.addRecords(0, base, values)
		kafkatest.Wait(t, "the transaction to time out", func(ctx context.Context) (string, bool) {
			described, err := l.c.Admin().DescribeTransactions(ctx, config.TransactionalID)
			return fmt.Sprint(described, err), described[config.TransactionalID].State == "CompleteAbort"
		})
		l.addMarker(0)
		load.ended[txnTimeout]++
	}
	w.p = l.c.Producer(t, w.config)
}

// finish ends all transactions, and then the log with a record.
func (load *cleanerLoad) finish(t *testing.T) {
	for i := range load.writers {
		if w := &load.writers[i]; w.open {
			load.end(t, w)
		}
	}
	load.plain.batch(t, 0, len(overwrittenKeys))
	load.l.waitStableAfterFaults(t, 0)
}

// cleanerReaders runs consumers in the background.
type cleanerReaders struct {
	l        *expectedLog
	opts     []kgo.Opt
	warnings missingMarkers
	held     []heldReader // in the network
	paused   []*rcconsumer.Consumer
	released chan struct{}
	stopping atomic.Bool
	wg       sync.WaitGroup

	mu        sync.Mutex
	reads     []completedRead
	anomalies []rcconsumer.Anomaly
}

// heldReader has received the batches below fetchOffset. Those from its position on wait for a marker.
type heldReader struct {
	c           *rcconsumer.Consumer
	fetchOffset int64
}

// completedRead is a read from offset 0 up to end.
type completedRead struct {
	records []rctest.LogRecord
	end     int64
	err     error
}

func newCleanerReaders(t *testing.T, l *expectedLog, opts ...kgo.Opt) *cleanerReaders {
	rs := &cleanerReaders{l: l, opts: opts, released: make(chan struct{})}
	t.Cleanup(rs.wg.Wait)
	return rs
}

func (rs *cleanerReaders) newConsumer(t *testing.T, limits []kgo.Opt, opts ...kgo.Opt) *rcconsumer.Consumer {
	return rctest.NewConsumer(t, rs.l.c, slices.Concat(rs.opts, limits, opts, []kgo.Opt{
		kgo.WithLogger(&rs.warnings), rcconsumer.WithHooks(rs),
		consumeFrom(rs.l.topic, 0, rctest.Exactly(0)), kgo.FetchMaxWait(100 * time.Millisecond),
	})...)
}

func (rs *cleanerReaders) OnAnomaly(a rcconsumer.Anomaly) {
	if a.Kind == rcconsumer.AnomalyKindDuplicate || a.Kind == rcconsumer.AnomalyKindMissing {
		return // a Fetch that races with the cleaner does get such lists, and verify checks the records
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.anomalies = append(rs.anomalies, a)
}

// startHeld starts a reader that stands still until release: the network holds its nth Fetch, or it pauses during that.
func (rs *cleanerReaders) startHeld(t *testing.T, limits []kgo.Opt, n int32, pause bool) {
	var fetches atomic.Int32
	nth, paused := make(chan testnet.Request, 1), make(chan struct{})
	link := testnet.NewLink(new(net.Dialer).DialContext)
	link.SetRule(func(r testnet.Request) (lose bool) {
		if r.Key() == kmsg.Fetch && fetches.Add(1) == n {
			nth <- r
			select {
			case <-paused:
			case <-rs.released:
			case <-t.Context().Done():
			}
		}
		return false
	})
	// Without a session, each request has its offset.
	c := rs.newConsumer(t, limits, link.Option(), kgo.DisableFetchSessions(), kgo.RequestTimeoutOverhead(2*kafkatest.Timeout))
	rs.wg.Go(func() {
		defer c.Close()
		rs.read(t.Context(), c)
	})
	kafkatest.Wait(t, fmt.Sprint("Fetch ", n), func(context.Context) (string, bool) { return fmt.Sprint(c.Positions()), len(nth) > 0 })
	if pause {
		c.PauseFetchTopics(rs.l.topic)
		rs.paused = append(rs.paused, c)
		close(paused)
		return
	}
	req, err := (<-nth).Decode()
	require.NoError(t, err)
	rs.held = append(rs.held, heldReader{c, req.(*kmsg.FetchRequest).Topics[0].Partitions[0].FetchOffset})
}

func (rs *cleanerReaders) release() {
	close(rs.released)
	for _, c := range rs.paused {
		c.ResumeFetchTopics(rs.l.topic)
	}
}

// startRepeating starts a reader that seeks to the start after each read. Its last read is of the whole log.
func (rs *cleanerReaders) startRepeating(t *testing.T, limits []kgo.Opt) {
	c := rs.newConsumer(t, limits)
	rs.wg.Go(func() {
		for {
			last := rs.stopping.Load()
			if !rs.read(t.Context(), c) || last {
				return
			}
			c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rs.l.topic: {0: {Epoch: -1}}})
		}
	})
}

// read polls up to the current end of the log, which is usually beyond the LSO.
func (rs *cleanerReaders) read(ctx context.Context, c *rcconsumer.Consumer) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, 3*kafkatest.Timeout)
	defer cancel()
	var read completedRead
	for end := rs.l.end(0); read.end < end && read.err == nil; {
		fetches := c.PollFetches(ctx)
		for r := range fetches.RecordsAll() {
			read.records = append(read.records, rctest.LogRecord{Offset: r.Offset, Value: string(r.Value)})
		}
		pos, _ := c.Position(rs.l.topic, 0)
		read.end = pos.Next
		read.err = fetches.Err()
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.reads = append(rs.reads, read)
	return read.err == nil
}

// removals counts held readers by what the cleaner has done to their undecided batches.
type removals struct {
	withMarker int // it has removed a batch, and the marker that the reader has yet to fetch
	misleading int // and that producer's next marker is now emptied, or has the other outcome
}

func (rs *cleanerReaders) countRemovals(original, now logLayout) (n removals) {
	for _, h := range rs.held {
		pos, _ := h.c.Position(rs.l.topic, 0)
		removed := func(b storedBatch) bool {
			if b.kind != txnData || b.base < pos.Next || b.base >= h.fetchOffset {
				return false
			}
			marker := original.markerAfter(b)
			return marker.base > h.fetchOffset && now.at(marker.base).kind != marker.kind
		}
		misleads := func(b storedBatch) bool {
			return removed(b) && !slices.Contains([]batchKind{"", original.markerAfter(b).kind}, now.markerAfter(b).kind)
		}
		if slices.ContainsFunc(original, removed) {
			n.withMarker++
		}
		if slices.ContainsFunc(original, misleads) {
			n.misleading++
		}
	}
	return n
}

// verify ends the reads. Each must have returned only committed records, and all of those that are still in the log.
func (rs *cleanerReaders) verify(t *testing.T) {
	rs.stopping.Store(true)
	rs.wg.Wait()
	l := rs.l
	committed := l.visible(0, false, 0, l.end(0))
	survivors := l.kgoRead(t, 0, 0, committed[len(committed)-1].Offset, kgo.ReadUncommitted())
	survivors = slices.DeleteFunc(survivors, func(r rctest.LogRecord) bool { return !isCommitted(r) })
	defer func() {
		if t.Failed() {
			t.Log("the log:", l.layout(t))
		}
	}()
	returned := 0
	for _, read := range rs.reads {
		require.NoError(t, read.err, "at offset %d", read.end)
		require.Zero(t, firstMissing(read.records, committed), "aborted, repeated or out of order")
		due := slices.DeleteFunc(slices.Clone(survivors), func(r rctest.LogRecord) bool { return r.Offset >= read.end })
		require.Zero(t, firstMissing(due, read.records), "skipped")
		returned += len(read.records)
	}
	require.Empty(t, rs.anomalies)
	require.Zero(t, rs.warnings.Load(), "warnings of a missing marker in a healthy log")
	t.Logf("%d reads returned %d records; %d of %d committed records survive", len(rs.reads), returned, len(survivors), len(committed))
}

// firstMissing returns the first record at which part is no subsequence of whole, or the zero value.
func firstMissing(part, whole []rctest.LogRecord) rctest.LogRecord {
	for _, r := range part {
		i := slices.Index(whole, r)
		if i < 0 {
			return r
		}
		whole = whole[i+1:]
	}
	return rctest.LogRecord{}
}
