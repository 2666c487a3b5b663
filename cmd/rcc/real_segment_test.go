package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/segment"
)

// realLog is a partition with 1 MiB segments on a real broker.
type realLog struct {
	*kafkatest.Cluster
	topic, dir string
}

// newRealLog writes about 6 MB of interleaved transactions in every codec, and
// leaves one open.
func newRealLog(t *testing.T, c *kafkatest.Cluster, preallocate bool) realLog {
	l := realLog{Cluster: c, topic: c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{
		"segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0", "preallocate": fmt.Sprint(preallocate),
	}})}
	l.dir = c.Local().Node(0).PartitionDir(l.topic, 0)
	codecs := []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()}
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)
	batch := func() kafkatest.Batch {
		b := kafkatest.Batch{Codec: codecs[random.IntN(len(codecs))]}
		for range 5 {
			value := make([]byte, 12_000)
			_, _ = source.Read(value[:10_000])
			b.Records = append(b.Records, kafkatest.Record{Key: fmt.Append(nil, random.IntN(200)), Value: value})
		}
		return b
	}
	var producers [3]*kafkatest.Producer
	for i := range producers {
		producers[i] = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), Timeout: 15 * time.Minute})
	}
	const rounds = 30
	for round := range rounds {
		c.Produce(t, l.topic, 0, batch())
		for _, p := range producers {
			p.Produce(t, l.topic, 0, batch())
			if n := random.IntN(6); n == 0 {
				p.Abort(t)
			} else if n == 1 || round == rounds-1 {
				p.Commit(t)
			}
		}
	}
	c.WaitEndOffsets(t, l.topic, 1)
	producers[0].Produce(t, l.topic, 0, batch())
	c.Produce(t, l.topic, 0, batch())
	return l
}

func (l realLog) consume(t *testing.T) []byte {
	return requireExit(t, 0, "consume", l.topic, "-J", "-q", "-e", "stable", "-b", l.Addrs()[0])
}

// requireRead checks the broker's directory, and a copy without the parent's checkpoints.
func (l realLog) requireRead(t *testing.T, want []byte) {
	t.Helper()
	require.NotEmpty(t, want)
	copied := filepath.Join(t.TempDir(), l.topic+"-0")
	require.NoError(t, os.Mkdir(copied, 0o700))
	for _, path := range l.files(t, "*") {
		if data, err := os.ReadFile(path); err == nil && !strings.HasSuffix(path, ".timeindex") { // the broker removes .deleted files
			require.NoError(t, os.WriteFile(filepath.Join(copied, filepath.Base(path)), data, 0o600))
		}
	}
	for _, dir := range []string{l.dir, copied} {
		got := requireExit(t, 0, "segment", "read", "-J", dir)
		require.True(t, bytes.Equal(want, got), "%s: %d bytes instead of %d", dir, len(got), len(want))
		requireExit(t, 0, "segment", "verify", dir)
	}
}

func (l realLog) files(t *testing.T, pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(l.dir, pattern))
	require.NoError(t, err)
	return paths
}

// requireIndexRecomputed reads the segments from the given one on.
func (l realLog) requireIndexRecomputed(t *testing.T, firstSegment int) {
	paths := l.files(t, "*.log")[firstSegment:]
	log, err := segment.Open(paths...)
	require.NoError(t, err)
	defer log.Close()
	recomputed, crossing, base := make(map[string][]byte), 0, int64(0)
	_, err = log.Scan(t.Context(), segment.Visitor{Batch: func(b *segment.Batch, txn *segment.Transaction) error {
		if b.Position == 0 {
			base = b.FirstOffset
		}
		if txn == nil {
			return nil
		}
		if e, ok := txn.IndexEntry(); ok {
			recomputed[b.File] = e.AppendTo(recomputed[b.File])
			if e.FirstOffset < base {
				crossing++
			}
		}
		return nil
	}})
	require.NoError(t, err)
	require.Positive(t, crossing, "no aborted transaction crosses segments")
	for _, path := range paths {
		stored, _ := os.ReadFile(strings.TrimSuffix(path, "log") + "txnindex") // absent if empty
		require.Equal(t, string(stored), string(recomputed[path]), path)
	}
}

func (l realLog) waitForFile(t *testing.T, name, pattern string) {
	kafkatest.Wait(t, name, func(context.Context) (string, bool) {
		text, _ := os.ReadFile(filepath.Join(l.dir, name))
		return string(text), regexp.MustCompile(pattern).Match(text)
	})
}

func (l realLog) compact(t *testing.T) {
	_, err := l.Admin().AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, l.topic)
	require.NoError(t, err)
	l.waitForFile(t, "../cleaner-offset-checkpoint", l.topic+" 0 [1-9]")
}

func TestRealSegmentAgreesWithBroker(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{Private: true, Control: true})
	trimmed, compacted, preallocated := newRealLog(t, c, false), newRealLog(t, c, false), newRealLog(t, c, true)
	trimmed.requireRead(t, trimmed.consume(t))
	for firstSegment := range 3 {
		trimmed.requireIndexRecomputed(t, firstSegment)
	}

	c.DeleteRecords(t, trimmed.topic, 0, 253)
	trimmed.waitForFile(t, "leader-epoch-checkpoint", " 253\n")
	trimmed.requireRead(t, trimmed.consume(t))

	before := compacted.consume(t)
	compacted.compact(t)
	after := compacted.consume(t)
	require.Less(t, len(after), len(before))
	compacted.requireRead(t, after)

	requireLogDirectoryVerifies(t, c)

	live := preallocated.consume(t)
	require.NoError(t, c.Local().Node(0).Kill())
	preallocated.requireRead(t, live)
	preallocated.requireIndexRecomputed(t, 0)
	requireDumpLogSegmentsAgrees(t, trimmed, compacted)
}

// requireLogDirectoryVerifies adds empty partitions and a deleted topic to a running broker.
func requireLogDirectoryVerifies(t *testing.T, c *kafkatest.Cluster) {
	empty, gone := c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), c.Topic(t, kafkatest.TopicConfig{})
	_, err := c.Admin().DeleteTopic(t.Context(), gone)
	require.NoError(t, err)
	data := filepath.Dir(c.Local().Node(0).PartitionDir(empty, 0))
	var entries []string
	kafkatest.Wait(t, "the -delete directory", func(context.Context) (string, bool) {
		entries, _ = filepath.Glob(filepath.Join(data, "*"))
		names := strings.Join(entries, " ")
		return names, strings.Contains(names, "-delete") && strings.Contains(names, empty+"-0") && strings.Contains(names, empty+"-1")
	})
	entries = slices.DeleteFunc(entries, func(path string) bool { return strings.HasSuffix(path, ".tmp") }) // renamed at once
	for _, args := range [][]string{{data}, entries} {
		out := string(requireExit(t, 0, append([]string{"segment", "verify"}, args...)...))
		require.Equal(t, 7, strings.Count(out, ": 0 corrupt"), out)
		require.Contains(t, out, "__cluster_metadata/0: ")
		require.Contains(t, out, "__transaction_state/0: ")
	}
	for _, command := range []string{"dump", "txns"} {
		requireExit(t, 0, "segment", command, data)
	}
}

// dumpFields maps the names of DumpLogSegments to JSON keys.
var dumpFields = map[string]string{
	"baseOffset": "base_offset", "lastOffset": "last_offset", "count": "records", "baseSequence": "base_sequence",
	"producerId": "producer_id", "producerEpoch": "producer_epoch", "partitionLeaderEpoch": "leader_epoch",
	"isTransactional": "transactional", "isControl": "control", "position": "position", "CreateTime": "max_timestamp",
	"size": "size", "magic": "magic", "compresscodec": "codec", "crc": "crc",
	"endTxnMarker": "marker", "coordinatorEpoch": "coordinator_epoch", "firstOffset": "first_offset", "lastStableOffset": "last_stable_offset",
}

func requireDumpLogSegmentsAgrees(t *testing.T, logs ...realLog) {
	files, args := []string{}, []string{"segment", "dump", "-J"}
	for _, l := range logs {
		files = append(append(files, l.files(t, "*.log")...), l.files(t, "*.txnindex")...)
		args = append(args, l.dir)
	}
	local := logs[0].Local()
	out, err := local.Tool(t.Context(), localkafka.DumpLogSegments(local.Version()), "--deep-iteration", "--files", strings.Join(files, ","))
	require.NoError(t, err)
	ours, field := json.NewDecoder(bytes.NewReader(requireExit(t, 0, args...))), regexp.MustCompile(`(\w+): (\S+)`)
	var got map[string]json.RawMessage
	compared := make(map[string]bool)
	for _, line := range regexp.MustCompile(`(?m)(^baseOffset|^version|endTxnMarker):.*`).FindAllString(out, -1) {
		if !strings.HasPrefix(line, "endTxnMarker") {
			clear(got)
			require.NoError(t, ours.Decode(&got), line)
		}
		for _, m := range field.FindAllStringSubmatch(line, -1) {
			if key, ok := dumpFields[m[1]]; ok {
				require.Equal(t, strings.ToLower(m[2]), strings.Trim(string(got[key]), `"`), "%s in %s", key, line)
				compared[key] = true
			}
		}
	}
	require.False(t, ours.More())
	require.Len(t, compared, len(dumpFields))
}
