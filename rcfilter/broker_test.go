package rcfilter_test

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcfilter"
)

const partitionMaxBytes = 1 << 20

// partitionLog serves batches as a broker does.
type partitionLog struct {
	batches []batchdecode.Batch
	list    []kmsg.FetchResponseTopicPartitionAbortedTransaction
	lso, hw int64

	servedBytes int
}

// logOf returns a log without an open transaction, and with an empty list.
func logOf(t *testing.T, entries ...batchtest.Entry) *partitionLog {
	t.Helper()
	l := new(partitionLog)
	l.append(t, entries...)
	return l
}

// append also moves the LSO to the end.
func (l *partitionLog) append(t *testing.T, entries ...batchtest.Entry) {
	t.Helper()
	l.appendBytes(t, batchtest.Log(entries).Bytes())
}

func (l *partitionLog) appendBytes(t *testing.T, rest []byte) {
	t.Helper()
	for len(rest) > 0 {
		b, next, err := batchdecode.Next(rest)
		require.NoError(t, err)
		rest = next
		l.batches = append(l.batches, b)
		l.hw = b.LastOffset() + 1
	}
	l.lso = l.hw
}

func (l *partitionLog) fetch(offset int64, committed bool) kmsg.FetchResponseTopicPartition {
	part := kmsg.FetchResponseTopicPartition{LastStableOffset: l.lso, HighWatermark: l.hw}
	end := l.hw
	if committed {
		end = l.lso
		part.AbortedTransactions = l.list
	}
	first, _ := slices.BinarySearchFunc(l.batches, offset, func(b batchdecode.Batch, offset int64) int { return cmp.Compare(b.LastOffset(), offset) })
	for _, b := range l.batches[first:] {
		if b.LastOffset() >= end || len(part.RecordBatches) > 0 && len(part.RecordBatches)+len(b.Bytes()) > partitionMaxBytes {
			break
		}
		part.RecordBatches = append(part.RecordBatches, b.Bytes()...)
	}
	l.servedBytes += len(part.RecordBatches)
	return part
}

// client reads logs as the partitions of one topic.
type client struct {
	logs    []*partitionLog
	filters []*rcfilter.Filter
	offsets [][]int64 // of the records so far
	errs    []error   // the latest of each partition
	// take replaces the loop over Records, unless it is nil.
	take func(*rcfilter.Filter)
}

func newClient(config rcfilter.Config, logs ...*partitionLog) *client {
	c := &client{logs: logs, offsets: make([][]int64, len(logs)), errs: make([]error, len(logs))}
	for i := range logs {
		config.Partition = int32(i)
		c.filters = append(c.filters, rcfilter.New(config))
	}
	return c
}

// rounds sends a request for each isolation level, n times.
func (c *client) rounds(n int) {
	for range n {
		c.request(1)
		c.request(0)
	}
}

func (c *client) request(level int8) {
	var wanted []kmsg.FetchRequestTopicPartition
	var served []kmsg.FetchResponseTopicPartition
	took := longPoll
	for i, f := range c.filters {
		offset, next := f.Next()
		if next != level {
			continue
		}
		part := c.logs[i].fetch(offset, level == 1)
		part.Partition = int32(i)
		if len(part.RecordBatches) > 0 || level == 1 && offset > part.LastStableOffset {
			took = 10 * time.Millisecond
		}
		wanted = append(wanted, kmsg.FetchRequestTopicPartition{Partition: int32(i), FetchOffset: offset, PartitionMaxBytes: partitionMaxBytes})
		served = append(served, part)
	}
	req := &kmsg.FetchRequest{
		IsolationLevel: level, MaxBytes: 1 << 30, MaxWaitMillis: int32(longPoll.Milliseconds()), Topics: []kmsg.FetchRequestTopic{{Partitions: wanted}},
	}
	fetch := rcfilter.NewFetch(1, req, &kmsg.FetchResponse{Version: 13, Topics: []kmsg.FetchResponseTopic{{Partitions: served}}}, took)
	for _, p := range wanted {
		f := c.filters[p.Partition]
		if err := f.Apply(fetch); err != nil {
			c.errs[p.Partition] = err
		}
		if c.take != nil {
			c.take(f)
			continue
		}
		for r := range f.Records() {
			c.offsets[p.Partition] = append(c.offsets[p.Partition], r.Offset)
		}
	}
	for _, part := range served { // a client may reuse its buffer once it has taken the data
		clear(part.RecordBatches)
	}
}

// largeTxn returns a transaction of batches of one record of 256 KiB, without its marker.
func largeTxn(batches int) []batchtest.Entry { return largeTxnAt(0, 7, batches) }

func largeTxnAt(first, producer int64, batches int) (entries []batchtest.Entry) {
	value := make([]byte, 256<<10)
	for offset := first; offset < first+int64(batches); offset++ {
		entries = append(entries, batchtest.Data(offset, offset).Txn(producer).With(batchtest.Record{Offset: offset, Value: value}))
	}
	return entries
}
