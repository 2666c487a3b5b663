package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/demo"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Kafka's console consumer prints the same records in the same order at both
// isolation levels.
func TestRealConsumeAgreesWithConsoleConsumer(t *testing.T) {
	cluster := kafkatest.Real(t, kafkatest.Config{Tools: true})
	topic := cluster.Topic(t, kafkatest.TopicConfig{})
	s := demo.NewScript(topic, topic+"-", cluster.Admin(), []kgo.Opt{kgo.SeedBrokers(cluster.Addrs()...)})
	defer s.Close(t.Context())
	require.NoError(t, s.Run(t.Context(), demo.Steps...))

	// read_committed comes first, while the script's last transaction is still open.
	for _, tt := range [][3]string{{"read_committed", "stable", "16"}, {"read_uncommitted", "hw", "38"}} {
		level, until, count := tt[0], tt[1], tt[2]
		t.Run(level, func(t *testing.T) {
			var out, errs bytes.Buffer
			code := run(t.Context(), []string{
				"consume", topic, "-b", strings.Join(cluster.Addrs(), ","),
				"--isolation-level", level, "--until", until, "-f", `%v\n`,
			}, nil, &out, &errs)
			require.Equal(t, cli.ExitOK, code, errs.String())

			// The console consumer cannot stop at an offset, so it stops after the
			// number of records that the script makes visible.
			want, err := cluster.Local().Tool(t.Context(), "org.apache.kafka.tools.consumer.ConsoleConsumer",
				"--bootstrap-server", cluster.Addrs()[0], "--topic", topic, "--from-beginning",
				"--isolation-level", level, "--max-messages", count, "--timeout-ms", "60000")
			require.NoError(t, err)
			require.NotEmpty(t, want)
			require.Equal(t, want, out.String())
		})
	}
}

// A bounded read must finish even if compaction removed the last records before
// its end offset.
func TestConsumeEndsAtCompactedTail(t *testing.T) {
	var out, errs bytes.Buffer
	code := consumeLog(t, batchtest.Data(0, 4).Bytes(), 8, &out, &errs)
	require.Equal(t, cli.ExitOK, code, errs.String())
	require.Equal(t, "0 1 2 3 4 ", out.String())
	require.Contains(t, errs.String(), "orders/0 from 0 until 8\n")
}

// rcc prints the records before the bad batch, then an error with its offset.
func TestConsumeStopsAtUnreadableBatch(t *testing.T) {
	for name, tt := range map[string]struct {
		batch batchtest.Batch
		want  string
	}{
		"corrupt":        {batchtest.Data(3, 5).Flip(70), "CRC"},
		"unknown format": {batchtest.Data(3, 5).OverrideMagic(3), "magic"},
	} {
		t.Run(name, func(t *testing.T) {
			var out, errs bytes.Buffer
			log := batchtest.Log{batchtest.Data(0, 2), tt.batch, batchtest.Data(6, 7)}
			code := consumeLog(t, log.Bytes(), 8, &out, &errs)
			require.Equal(t, cli.ExitFindings, code, errs.String())
			require.Equal(t, "0 1 2 ", out.String())
			lines := strings.Split(strings.TrimSpace(errs.String()), "\n")
			last := lines[len(lines)-1]
			require.True(t, strings.HasPrefix(last, "rcc: error: topic orders partition 0: batch at offset 3: "), last)
			require.Contains(t, strings.ToLower(last), strings.ToLower(tt.want))
		})
	}
}

// consumeLog runs rcc consume --until stable against a partition with the given
// log bytes and end offset.
func consumeLog(t *testing.T, log []byte, end int64, out, errs *bytes.Buffer) int {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	require.NoError(t, cluster.CreateTopic("orders", 1, map[string]string{"cleanup.policy": "compact"}))
	cluster.ControlKey(int16(kmsg.ListOffsets), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		return listOffsetsResponse(req.(*kmsg.ListOffsetsRequest), end), nil, true
	})
	cluster.ControlKey(int16(kmsg.Fetch), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		req := kreq.(*kmsg.FetchRequest)
		if len(req.Topics) == 0 {
			return nil, nil, false
		}
		cluster.KeepControl()
		return fetchResponse(req, log, end), nil, true
	})
	return run(t.Context(), []string{"consume", "orders", "-b", cluster.ListenAddrs()[0], "-e", "stable", "-f", "%o "}, nil, out, errs)
}

// listOffsetsResponse reports a log that starts at 0 and ends at end.
func listOffsetsResponse(req *kmsg.ListOffsetsRequest, end int64) *kmsg.ListOffsetsResponse {
	resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
	for _, topic := range req.Topics {
		rt := kmsg.NewListOffsetsResponseTopic()
		rt.Topic = topic.Topic
		for _, p := range topic.Partitions {
			rp := kmsg.NewListOffsetsResponseTopicPartition()
			rp.Partition = p.Partition
			rp.Offset = 0
			rp.LeaderEpoch = 0
			if p.Timestamp == -1 {
				rp.Offset = end
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}

// fetchResponse returns the whole batches that end at or after the fetch offset,
// as a broker does.
func fetchResponse(req *kmsg.FetchRequest, log []byte, end int64) *kmsg.FetchResponse {
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	rt := kmsg.NewFetchResponseTopic()
	rt.Topic = req.Topics[0].Topic
	rt.TopicID = req.Topics[0].TopicID
	rp := kmsg.NewFetchResponseTopicPartition()
	rp.LogStartOffset = 0
	rp.LastStableOffset = end
	rp.HighWatermark = end
	rp.RecordBatches = log
	for len(rp.RecordBatches) > 0 && lastOffset(rp.RecordBatches) < req.Topics[0].Partitions[0].FetchOffset {
		rp.RecordBatches = rp.RecordBatches[12+binary.BigEndian.Uint32(rp.RecordBatches[8:]):]
	}
	rt.Partitions = append(rt.Partitions, rp)
	resp.Topics = append(resp.Topics, rt)
	return resp
}

// lastOffset returns baseOffset + lastOffsetDelta of the first batch in b.
func lastOffset(b []byte) int64 {
	return int64(binary.BigEndian.Uint64(b)) + int64(binary.BigEndian.Uint32(b[23:]))
}

// One producer per codec aborts half of its transactions. rcc must print exactly
// the committed records, and match Kafka's console consumer in offsets,
// timestamps, headers, keys and values, including nulls.
func TestRealConsumeEveryCodec(t *testing.T) {
	const partitions, rounds = 3, 20
	cluster := kafkatest.Real(t, kafkatest.Config{Tools: true})
	topic := cluster.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	var committed []string
	for i, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	} {
		client, err := kgo.NewClient(
			kgo.SeedBrokers(cluster.Addrs()...), kgo.TransactionalID(fmt.Sprint(topic, "-", i)),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(codec),
		)
		require.NoError(t, err)
		for round := range rounds {
			records := textRecords(topic, partitions, i, round)
			require.NoError(t, client.BeginTransaction())
			require.NoError(t, client.ProduceSync(t.Context(), records...).FirstErr())
			commits := kgo.TransactionEndTry(round%2 == 0)
			require.NoError(t, client.EndTransaction(t.Context(), commits))
			if commits == kgo.TryCommit {
				for _, r := range records {
					committed = append(committed, consoleLine(r))
				}
			}
		}
		client.Close()
	}
	slices.Sort(committed)

	var read []string
	require.Eventually(t, func() bool { // the last marker is written asynchronously
		read = consumeLines(t, topic, cluster.Addrs())
		return len(read) >= len(committed)
	}, 10*time.Second, 100*time.Millisecond)
	require.Equal(t, committed, read)

	args := []string{
		"--bootstrap-server", cluster.Addrs()[0], "--topic", topic, "--from-beginning",
		"--isolation-level", "read_committed", "--max-messages", fmt.Sprint(len(committed)),
	}
	for _, field := range []string{"timestamp", "key", "offset", "partition", "headers"} {
		args = append(args, "--property", "print."+field+"=true")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := cluster.Local().Tool(ctx, "org.apache.kafka.tools.consumer.ConsoleConsumer", args...)
	require.NoError(t, err)
	console := strings.Split(strings.TrimSuffix(out, "\n"), "\n")
	slices.Sort(console)
	require.Equal(t, read, slices.DeleteFunc(console, func(line string) bool { return !strings.HasPrefix(line, "CreateTime:") }))
}

// textRecords returns a few records per partition, without newlines.
func textRecords(topic string, partitions int32, producer, round int) []*kgo.Record {
	var records []*kgo.Record
	for p := range partitions {
		value := []byte(fmt.Sprintf("%d/%d %s", producer, round, strings.Repeat("lorem äöü 漢字 ", round)))
		records = append(records,
			&kgo.Record{Topic: topic, Partition: p, Key: []byte("key"), Value: value},
			&kgo.Record{Topic: topic, Partition: p, Value: value, Headers: []kgo.RecordHeader{{Key: "a", Value: value[:3]}, {Key: "b"}}},
			&kgo.Record{Topic: topic, Partition: p, Key: []byte{}, Value: nil},
			&kgo.Record{Topic: topic, Partition: p, Key: []byte("null"), Value: []byte{}})
	}
	return records
}

// consumeLines reads the topic with rcc and returns sorted lines in the console
// consumer's format.
func consumeLines(t *testing.T, topic string, addrs []string) []string {
	t.Helper()
	var out, errs bytes.Buffer
	code := run(t.Context(), []string{"consume", topic, "-b", strings.Join(addrs, ","), "--until", "stable", "-J"}, nil, &out, &errs)
	require.Equal(t, cli.ExitOK, code, errs.String())
	var lines []string
	for line := range strings.Lines(out.String()) {
		var r struct {
			Partition  int32
			Offset     int64
			Timestamp  time.Time
			Key, Value *string
			Headers    []struct{ Key, Value *string }
		}
		require.NoError(t, json.Unmarshal([]byte(line), &r))
		record := &kgo.Record{Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp, Key: nullableBytes(r.Key), Value: nullableBytes(r.Value)}
		for _, h := range r.Headers {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: *h.Key, Value: nullableBytes(h.Value)})
		}
		lines = append(lines, consoleLine(record))
	}
	slices.Sort(lines)
	return lines
}

func nullableBytes(s *string) []byte {
	if s == nil {
		return nil
	}
	return []byte(*s)
}

// consoleLine formats a record like Kafka's DefaultMessageFormatter.
func consoleLine(r *kgo.Record) string {
	word := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return string(b)
	}
	headers := "NO_HEADERS"
	for i, h := range r.Headers {
		if i == 0 {
			headers = ""
		} else {
			headers += ","
		}
		headers += h.Key + ":" + word(h.Value)
	}
	return fmt.Sprintf("CreateTime:%d\tPartition:%d\tOffset:%d\t%s\t%s\t%s",
		r.Timestamp.UnixMilli(), r.Partition, r.Offset, headers, word(r.Key), word(r.Value))
}

// A remote read that is over quota or slow gives an empty response below the LSO,
// which must not end the read.
func TestRealConsumeTieredTopic(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Tiered(t)
	topic, committed := cluster.TieredTopic(t, 1, 30)
	var want strings.Builder
	for _, offset := range committed[0] {
		fmt.Fprintf(&want, "%d ", offset)
	}
	args := []string{topic, "-b", cluster.Addrs()[0], "--until", "stable", "-f", "%o "}
	requireAllPrinted := func(t *testing.T, m *consumeRun) {
		t.Helper()
		require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
		require.Equal(t, len(committed[0]), printed(m), &m.errs)
		require.Equal(t, want.String(), m.out.String())
	}

	t.Run("kgo", func(t *testing.T) { cluster.RequireKgoReads(t, topic, committed) })
	t.Run("quota", func(t *testing.T) { requireAllPrinted(t, startConsume(t, args...)) })
	t.Run("lag and count", func(t *testing.T) {
		group := kafkatest.Name(t)
		lagCommit(t, cluster, group, topic, 100) // at a marker, before an aborted transaction
		require.Contains(t, requireLag(t, 0, lagBrokers(cluster), "-g", group), " 0 lagging\n")
		require.Regexp(t, ` 0 +2000 +1000 +0 +30 +0\n`, string(requireExit(t, 0, "count", topic, "-b", cluster.Addrs()[0])))
	})
	t.Run("slow reads", func(t *testing.T) {
		require.NoError(t, cluster.Local().SetRemoteReadDelay(topic, kafkatest.SlowRemoteRead))
		m := startConsume(t, args...)
		kafkatest.Wait(t, "the reason for the wait, or the exit", func(context.Context) (string, bool) {
			return m.errs.String(), strings.Contains(m.errs.String(), "no_data_below_end") || len(m.code) > 0
		})
		require.NoError(t, cluster.Local().SetRemoteReadDelay(topic, 0))
		requireAllPrinted(t, m)
	})
}
