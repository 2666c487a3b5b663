package kafkatest_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kafkatest/capture"
)

var captureDir = flag.String("capture", "", "write captured Fetch responses to this directory (see testdata/captures)")

// TestCapture regenerates testdata/captures.
func TestCapture(t *testing.T) {
	if *captureDir == "" {
		t.Skip("writes files: run with -capture ../../../testdata/captures and KAFKA_TEST=local")
	}
	for _, version := range []string{"3.9.2", "4.4.0"} {
		t.Run(version, func(t *testing.T) {
			c := kafkatest.Real(t, kafkatest.Config{Version: version, Private: true})
			for _, s := range captureCases() {
				if s.onlyVersion == "" || s.onlyVersion == version {
					t.Run(s.name, func(t *testing.T) { s.capture(t, c, version) })
				}
			}
		})
	}
}

// captureCase describes a log to write and the Fetch request to capture.
type captureCase struct {
	name        string
	doc         string
	onlyVersion string // Kafka version to capture; "" for all
	topic       map[string]string
	write       func(t *testing.T, c *kafkatest.Cluster, topic string)
	fetch       kafkatest.FetchSpec
	visible     []int64
}

func (s captureCase) capture(t *testing.T, c *kafkatest.Cluster, version string) {
	topic := c.Topic(t, kafkatest.TopicConfig{Config: s.topic})
	s.write(t, c, topic)
	spec := s.fetch
	spec.Topic = topic
	resp := c.Fetch(t, spec)
	got := resp.Topics[0].Partitions[0]
	require.Zero(t, got.ErrorCode)

	batches, tail, err := capture.Decode(got.RecordBatches)
	require.NoError(t, err)
	captured := capture.Capture{
		Doc:              s.provenance(version, resp.Version),
		Bytes:            got.RecordBatches,
		FetchOffset:      spec.Offset,
		IsolationLevel:   spec.Isolation,
		LogStartOffset:   got.LogStartOffset,
		LastStableOffset: got.LastStableOffset,
		HighWatermark:    got.HighWatermark,
		Aborted:          abortedTransactions(got),
		Batches:          batches,
		Tail:             tail,
		Visible:          s.visible,
	}
	require.Equal(t, s.visible, kgoOffsets(t, spec, got), "offsets returned by kgo")
	file := filepath.Join(*captureDir, s.name+"-"+version+".hex")
	require.NoError(t, os.WriteFile(file, captured.Format(), 0o644))
}

func (s captureCase) provenance(version string, fetchVersion int16) string {
	var settings []string
	for k, v := range s.topic {
		settings = append(settings, k+"="+v)
	}
	if len(settings) == 0 {
		settings = []string{"defaults"}
	}
	limit := "1048576"
	if s.fetch.PartitionMaxBytes != 0 {
		limit = fmt.Sprint(s.fetch.PartitionMaxBytes)
	}
	return strings.Join([]string{
		s.doc,
		"broker: Apache Kafka " + version,
		"topic: " + strings.Join(sorted(settings), " "),
		fmt.Sprintf("request: Fetch version %d, PartitionMaxBytes %s", fetchVersion, limit),
		"made by: KAFKA_TEST=local go test ./internal/testkit/kafkatest -run TestCapture/" + version + "/" + s.name + "$ -capture ../../../testdata/captures",
	}, "\n")
}

func abortedTransactions(got kmsg.FetchResponseTopicPartition) []capture.AbortedTransaction {
	if got.AbortedTransactions == nil {
		return nil
	}
	list := []capture.AbortedTransaction{}
	for _, a := range got.AbortedTransactions {
		list = append(list, capture.AbortedTransaction{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
	}
	return list
}

// kgoOffsets returns the offsets that pass kgo's filter.
func kgoOffsets(t *testing.T, spec kafkatest.FetchSpec, got kmsg.FetchResponseTopicPartition) []int64 {
	level := kgo.ReadUncommitted()
	if spec.Isolation == kafkatest.ReadCommitted {
		level = kgo.ReadCommitted()
	}
	p, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		Topic: spec.Topic, Offset: spec.Offset, IsolationLevel: level,
	}, &got, kgo.DefaultDecompressor(), nil)
	require.NoError(t, p.Err)
	var offsets []int64
	for _, r := range p.Records {
		offsets = append(offsets, r.Offset)
	}
	return offsets
}

// fixedTime makes the captures more reproducible.
const fixedTime = 1_700_000_000_000

// rollingTopic configures a topic that is compacted only on demand; see
// compactUntil. A timestamp more than a minute after a segment's first record
// rolls the segment.
var rollingTopic = map[string]string{
	"cleanup.policy":            "compact",
	"min.cleanable.dirty.ratio": "1.0",
	"segment.ms":                "60000",
	"delete.retention.ms":       "0",
}

func captureCases() []captureCase {
	committed, uncommitted := kafkatest.ReadCommitted, kafkatest.ReadUncommitted
	list := []captureCase{
		{
			name: "idempotent", doc: "two batches of an idempotent producer, sequences 0 and 2",
			write: writeIdempotent, fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{0, 1, 2},
		},
		{
			name: "append-time", doc: "LogAppendTime batch whose base and max timestamps are the broker's append time",
			topic: map[string]string{"message.timestamp.type": "LogAppendTime"},
			write: writeVaried, fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{0, 1, 2, 3},
		},
		{
			name: "transactions-v1", doc: "commit and abort markers with the same producer epoch as the data (transaction.version 1)",
			write: writeTransactions(1), fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{0, 1, 5, 6},
		},
		{
			name: "transactions-v2", doc: "commit and abort markers with a bumped producer epoch (transaction.version 2)", onlyVersion: "4.4.0",
			write: writeTransactions(2), fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{0, 1, 5, 6},
		},
		{
			name: "transactions-read-uncommitted", doc: "the transactions-v1 log under read_uncommitted, with a null list of aborted transactions",
			write: writeTransactions(1), fetch: kafkatest.FetchSpec{Isolation: uncommitted}, visible: []int64{0, 1, 3, 5, 6, 7},
		},
		{
			name: "one-batch-long-list", doc: "PartitionMaxBytes 1 returns one complete batch but also lists later aborted transactions",
			write: writeTransactions(1), fetch: kafkatest.FetchSpec{Isolation: committed, PartitionMaxBytes: 1}, visible: []int64{0, 1},
		},
		{
			name: "open-transaction", doc: "the response ends at the LSO because a transaction is open",
			write: writeOpen, fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{0},
		},
		{
			name: "cut-tail", doc: "PartitionMaxBytes 200 truncates the last batch",
			write: writePlain(5), fetch: kafkatest.FetchSpec{Isolation: committed, PartitionMaxBytes: 200}, visible: []int64{0, 1},
		},
		{
			name: "log-start-inside-a-batch", doc: "the broker returns the whole batch although the log start offset (2) is inside it",
			write: writeDeleted, fetch: kafkatest.FetchSpec{Isolation: committed, Offset: 2}, visible: []int64{2, 3},
		},
		{
			name: "compacted-once", doc: "after one compaction, empty batches preserve a producer's last sequence and a tombstone has a delete horizon",
			topic: rollingTopic,
			write: writeCompacted(1), fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{6, 7, 8, 9},
		},
		{
			name: "compacted-twice", doc: "after a second compaction, markers whose data was removed have a delete horizon",
			topic: rollingTopic,
			write: writeCompacted(2), fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{7, 8, 9, 10},
		},
		{
			name: "compacted-thrice", doc: "after compaction past the markers' delete horizon, an empty control batch preserves a producer's epoch",
			topic: rollingTopic,
			write: writeCompacted(3), fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{8, 9, 10, 11},
		},
	}
	for _, codec := range []string{"uncompressed", "gzip", "snappy", "lz4", "zstd"} {
		list = append(list, captureCase{
			name: "codec-" + codec, doc: "compressed by the broker with the Java client's codec; null and empty keys, values and headers",
			topic: map[string]string{"compression.type": codec},
			write: writeVaried, fetch: kafkatest.FetchSpec{Isolation: committed}, visible: []int64{0, 1, 2, 3},
		})
	}
	return list
}

func writeVaried(t *testing.T, c *kafkatest.Cluster, topic string) {
	long := "a value that is long enough to be worth it, worth it, worth it, worth it, worth it, worth it"
	c.Produce(t, topic, 0, kafkatest.Batch{Timestamp: fixedTime, Records: []kafkatest.Record{
		{Key: []byte("key"), Value: []byte(long), Headers: []kmsg.Header{{Key: "a", Value: []byte("x")}, {Key: "b", Value: []byte{}}, {Key: "c"}}},
		{Key: nil, Value: []byte(long)},
		{Key: []byte{}, Value: []byte{}},
		{Key: []byte("tombstone"), Value: nil},
	}})
}

func writePlain(n int) func(*testing.T, *kafkatest.Cluster, string) {
	return func(t *testing.T, c *kafkatest.Cluster, topic string) {
		for i := range n {
			c.Produce(t, topic, 0, kafkatest.Values(fmt.Sprint("value-", i)))
		}
	}
}

func writeIdempotent(t *testing.T, c *kafkatest.Cluster, topic string) {
	p := c.Producer(t, kafkatest.ProducerConfig{Idempotent: true})
	p.Produce(t, topic, 0, kafkatest.Values("a", "b"))
	p.Produce(t, topic, 0, kafkatest.Values("c"))
}

// writeTransactions returns a function that writes this log: producer A commits
// offsets 0-1, B aborts 3, 5 is non-transactional, A commits 6, and B aborts 7.
// B's last marker precedes A's.
func writeTransactions(version int16) func(*testing.T, *kafkatest.Cluster, string) {
	return func(t *testing.T, c *kafkatest.Cluster, topic string) {
		a := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), TransactionVersion: version})
		b := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), TransactionVersion: version})
		a.Produce(t, topic, 0, kafkatest.Values("a0", "a1"))
		a.Commit(t)
		c.WaitLSO(t, topic, 0, 3)
		b.Produce(t, topic, 0, kafkatest.Values("b3"))
		b.Abort(t)
		c.WaitLSO(t, topic, 0, 5)
		c.Produce(t, topic, 0, kafkatest.Values("n5"))
		a.Produce(t, topic, 0, kafkatest.Values("a6"))
		b.Produce(t, topic, 0, kafkatest.Values("b7"))
		b.Abort(t)
		c.WaitHW(t, topic, 0, 9)
		a.Commit(t)
		c.WaitLSO(t, topic, 0, 10)
	}
}

func writeOpen(t *testing.T, c *kafkatest.Cluster, topic string) {
	p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	c.Produce(t, topic, 0, kafkatest.Values("n0"))
	p.Produce(t, topic, 0, kafkatest.Values("p1"))
	c.Produce(t, topic, 0, kafkatest.Values("n2"))
	c.WaitHW(t, topic, 0, 3)
}

func writeDeleted(t *testing.T, c *kafkatest.Cluster, topic string) {
	c.Produce(t, topic, 0, kafkatest.Values("a", "b", "c", "d"))
	c.DeleteRecords(t, topic, 0, 2)
}

// writeCompacted returns a function that writes this log and compacts it up to
// three times:
//
//	0-2  A commits k1 and k2
//	3-4  B writes k3 and is fenced; the marker has the next epoch
//	5    an idempotent producer writes k4
//	6    tombstone for k5
//	7-9  k1, k2 and k4, in a second segment
//	10   k9, in the active segment, which is not compacted
//	11   k1, in a new segment before the second compaction
//	12   k2, in a new segment before the third compaction
func writeCompacted(times int) func(*testing.T, *kafkatest.Cluster, string) {
	return func(t *testing.T, c *kafkatest.Cluster, topic string) {
		bID := kafkatest.Name(t)
		a := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
		b := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: bID})
		i := c.Producer(t, kafkatest.ProducerConfig{Idempotent: true})
		a.Produce(t, topic, 0, keyed(0, "k1", "k2"))
		a.Commit(t)
		c.WaitLSO(t, topic, 0, 3)
		b.Produce(t, topic, 0, keyed(0, "k3"))
		c.Fence(t, bID)
		c.WaitLSO(t, topic, 0, 5)
		i.Produce(t, topic, 0, keyed(0, "k4"))
		tombstone := keyed(0, "k5")
		tombstone.Records[0].Value = nil
		c.Produce(t, topic, 0, tombstone)
		c.Produce(t, topic, 0, keyed(20*time.Minute, "k1", "k2", "k4"))
		c.Produce(t, topic, 0, keyed(30*time.Minute, "k9"))
		compactUntil(t, c, topic, "a delete horizon", func(b capture.Batch) bool { return b.DeleteHorizon })
		if times > 1 {
			c.Produce(t, topic, 0, keyed(40*time.Minute, "k1"))
			compactUntil(t, c, topic, "a marker's delete horizon", func(b capture.Batch) bool { return b.Control && b.DeleteHorizon })
		}
		if times > 2 {
			c.Produce(t, topic, 0, keyed(50*time.Minute, "k2"))
			compactUntil(t, c, topic, "a marker without a record", func(b capture.Batch) bool { return b.Control && len(b.Records) == 0 })
		}
	}
}

// keyed returns a batch with one record per key, timestamped ahead of the
// current time. Brokers reject timestamps more than an hour ahead.
func keyed(ahead time.Duration, keys ...string) kafkatest.Batch {
	b := kafkatest.Batch{Timestamp: time.Now().Add(ahead).UnixMilli()}
	for _, k := range keys {
		b.Records = append(b.Records, kafkatest.Record{Key: []byte(k), Value: []byte("value-of-" + k)})
	}
	return b
}

// compactUntil enables compaction until the log contains a batch that satisfies
// want.
func compactUntil(t *testing.T, c *kafkatest.Cluster, topic, description string, want func(capture.Batch) bool) {
	setDirtyRatio(t, c, topic, "0.001")
	kafkatest.Wait(t, description, func(context.Context) (string, bool) {
		got := c.FetchPartition(t, kafkatest.FetchSpec{Topic: topic})
		batches, _, err := capture.Decode(got.RecordBatches)
		require.NoError(t, err)
		return fmt.Sprintf("%+v", batches), slices.ContainsFunc(batches, want)
	})
	setDirtyRatio(t, c, topic, "1.0")
}

func setDirtyRatio(t *testing.T, c *kafkatest.Cluster, topic, ratio string) {
	responses, err := c.Admin().AlterTopicConfigs(t.Context(), []kadm.AlterConfig{
		{Op: kadm.SetConfig, Name: "min.cleanable.dirty.ratio", Value: &ratio},
	}, topic)
	require.NoError(t, err)
	require.NoError(t, responses[0].Err)
}

func sorted(s []string) []string { return slices.Sorted(slices.Values(s)) }
