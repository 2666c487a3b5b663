package inspect

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/cmd/rcc/internal/offline"
	"example.com/readcommitted/cmd/rcc/internal/picture"
	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func runRCC(t *testing.T, args ...string) (code int, stdout, stderr string) {
	var out, errs strings.Builder
	a := cli.NewApp(nil, &out, &errs)
	root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	a.RegisterFlags(root.PersistentFlags())
	root.AddCommand(NewExplainCommand(a), NewCountCommand(a), NewTimelineCommand(a), offline.NewCommand(a))
	root.SetArgs(args)
	code = a.Exit(t.Context(), root.ExecuteContext(t.Context()))
	return code, out.String(), errs.String()
}

// rcc runs a command line and requires its exit code.
func rcc(t *testing.T, code int, args ...string) (stdout, stderr string) {
	t.Helper()
	got, stdout, stderr := runRCC(t, args...)
	require.Equal(t, code, got, "%v: %s%s", args, stdout, stderr)
	return stdout, stderr
}

func rccJSON[Document any](t *testing.T, code int, args ...string) (d Document) {
	t.Helper()
	out, _ := rcc(t, code, append(args, "-J")...)
	require.NoError(t, json.Unmarshal([]byte(out), &d))
	return d
}

// writeLog creates the directory orders-0 in a new working directory.
func writeLog(t *testing.T, segments map[int]bt.Log) {
	t.Setenv("RCC_BROKERS", "")
	t.Chdir(t.TempDir())
	require.NoError(t, os.Mkdir("orders-0", 0o700))
	for base, log := range segments {
		require.NoError(t, os.WriteFile(fmt.Sprintf("orders-0/%020d.log", base), log.Bytes(), 0o600))
	}
}

func TestDirectoryOutput(t *testing.T) {
	var all strings.Builder
	t.Run("run", func(t *testing.T) {
		writeLog(t, map[int]bt.Log{1: {
			bt.Data(1, 4).Keep(1, 3).Codec(bt.LZ4), bt.Empty(5, 5), bt.Data(7, 8).Txn(7), bt.Data(9, 9).Txn(8), bt.Abort(10, 8),
			bt.Data(11, 11).Txn(9), bt.Data(12, 12).Txn(7), bt.Commit(13, 7), bt.Data(14, 14),
		}})
		lines := []string{"count orders-0", "timeline orders-0", "timeline orders-0 -o 3 -e 10", "timeline orders-0 -o -3", "timeline orders-0 -o 99"}
		for _, offset := range []int{0, 2, 3, 4, 5, 6, 8, 9, 10, 11, 12, 14, 15} {
			lines = append(lines, fmt.Sprint("explain orders-0@", offset))
		}
		for _, line := range lines {
			stdout, stderr := rcc(t, 0, strings.Fields(line+" -q")...)
			fmt.Fprintf(&all, "$ rcc %s\n%s%s\n", line, stderr, stdout)
		}
	})
	clitest.Golden(t, "directory.txt", all.String())
}

func TestTimelineBounds(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 3), bt.Data(4, 5).Txn(7), bt.Data(6, 6)}})
	at := func(offset int64) string { return fmt.Sprint("@", bt.Timestamp(offset)) }
	for bounds, want := range map[[2]string][2]int64{
		{"earliest", "stable"}: {0, 4}, {"-2", "hw"}: {5, 7}, {at(2), at(3)}: {2, 3}, {"1", "@+1h"}: {1, 7},
		{at(5), at(5)}: {5, 6}, // only the start can be a record of an open transaction
	} {
		chart := rccJSON[timeline](t, 0, "timeline", "orders-0", "-o", bounds[0], "-e", bounds[1]).Charts[0]
		require.Equal(t, want, [2]int64{chart.StartOffset, chart.EndOffset}, bounds)
	}
}

func TestCorruptionIsNotCompaction(t *testing.T) {
	writeLog(t, map[int]bt.Log{
		0: {bt.Data(0, 0).Txn(7), bt.Commit(1, 7), bt.Data(2, 2).Txn(7), bt.Abort(3, 7).Flip(-1)},
		4: {bt.Data(4, 4).Txn(7), bt.Commit(5, 7)},
	})
	require.True(t, rccJSON[explanation](t, 0, "explain", "orders-0@0").Delivered, "stops before the corruption")
	require.Equal(t, unknown, rccJSON[explanation](t, 3, "explain", "orders-0@2").Status)
	require.Equal(t, unknown, rccJSON[explanation](t, 3, "explain", "orders-0@3").Status)
	out, _ := rcc(t, 3, "count", "orders-0")
	require.Contains(t, out, "UNKNOWN")
	out, errs := rcc(t, 3, "timeline", "orders-0")
	require.Contains(t, out, "=C! =C")
	require.Equal(t, 1, strings.Count(errs, "rcc: corrupt"))
}

func TestMissingSegmentIsUnknown(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0)}, 4: {bt.Data(4, 4)}})
	require.Equal(t, unknown, rccJSON[explanation](t, 4, "explain", "orders-0@2").Status)
	require.Equal(t, compacted, rccJSON[explanation](t, 0, "explain", "orders-0@2", "--compacted").Status)
}

func TestArguments(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: {bt.Data(0, 0)}})
	c := kafkatest.Fake(t, kafkatest.Config{})
	expand := strings.NewReplacer("-b", "-b "+c.Addrs()[0], "TOPIC", c.Topic(t, kafkatest.TopicConfig{}))
	for _, tt := range []struct {
		line string
		code int
		want string
	}{
		{"count orders-0", 0, "from disk"},
		{"count ./orders-0 -b", 0, "from disk"},
		{"count orders-0 -b", 2, "topic or a path"},
		{"count orders-0 --live -b", 1, "UNKNOWN_TOPIC"},
		{"count ./orders-0 --live", 2, "needs TOPIC"},
		{"count ./0 -b", 1, "no such file"},
		{"count TOPIC/x -b", 2, "neither"},
		{"count absent", 2, "no path"},
		{"count TOPIC/1 -b", 1, "no partition 1"},
		{"count TOPIC --compacted -b", 2, "need a directory"},
		{"count", 2, "one argument"},
		{"count orders-0 --rate NaN", 2, "--rate"},
		{"explain TOPIC@1 -b", 2, "@OFFSET"},
		{"explain orders-0@-1", 2, "@OFFSET"},
		{"explain 7", 2, "@OFFSET"},
		{"timeline TOPIC --svg -b", 0, "read_uncommitted"},
		{"timeline orders-0 -o 5 -e 5", 2, "--until"},
		{"timeline orders-0 --rows 0", 2, "--rows"},
		{"timeline orders-0 --width 9999", 2, "--width"},
		{"timeline orders-0 --svg -J", 2, "combined"},
	} {
		_, errs := rcc(t, tt.code, strings.Fields(expand.Replace(tt.line))...)
		require.Contains(t, errs, tt.want, tt.line)
	}
}

// explainAll explains every offset, and requires that a local broker's directory
// gives the same results for all three commands.
func explainAll(t *testing.T, c *kafkatest.Cluster, topic string) string {
	results := func(arg string) (count countReport, chart *picture.Chart, all []explanation) {
		brokers := "-b" + c.Addrs()[0]
		count = rccJSON[countReport](t, 0, "count", arg, brokers)
		chart = rccJSON[timeline](t, 0, "timeline", arg, brokers).Charts[0]
		chart.Marks[1].Name = ""
		for from, empty := range map[string]bool{"@+1h": true, "@0": false} {
			start := rccJSON[timeline](t, 0, "timeline", arg, brokers, "--from", from).Charts[0].StartOffset
			require.Equal(t, empty, start == chart.EndOffset, "%s --from %s starts at %d", arg, from, start)
		}
		for _, l := range chart.Lanes {
			l.Name = ""
		}
		for offset := range chart.EndOffset + 1 {
			e := rccJSON[explanation](t, 0, "explain", fmt.Sprint(arg, "@", offset), brokers)
			if e.Status == aborted && offset < count.Partitions[0].LSO {
				require.Equal(t, filtered, e.Exposure.Status, e.Exposure.Reason)
			}
			e.Exposure = nil
			e.Reason = ""
			e.LSO = nil
			e.End = nil
			for _, h := range []*header{e.Batch, e.Marker} {
				if h != nil {
					h.File = ""
					h.Position = nil
				}
			}
			all = append(all, e)
		}
		return count, chart, all
	}
	count, chart, all := results(topic + "/0")
	if c.Local() != nil {
		dir := c.Local().Node(0).PartitionDir(topic, 0)
		kafkatest.Wait(t, "the checkpoint", func(context.Context) (string, bool) {
			return "", rccJSON[countReport](t, 0, "count", dir).Partitions[0].Start == chart.StartOffset
		})
		dirCount, dirChart, dirAll := results(dir)
		require.Equal(t, count, dirCount)
		require.Equal(t, chart, dirChart)
		require.Equal(t, all, dirAll)
	}
	var words []string
	var delivered []int64
	n := map[status]int64{}
	for _, e := range all {
		n[e.Status]++
		words = append(words, string(e.Status))
		if e.Delivered {
			delivered = append(delivered, e.Offset)
		}
	}
	c.RequireKgoReads(t, topic, map[int32][]int64{0: delivered})
	count.Total.Bytes = 0
	count.Total.AbortedBytes = 0
	require.Equal(t, &counts{
		Offsets: chart.EndOffset - chart.StartOffset, Plain: n[nonTransactional], Committed: n[committed], Aborted: n[aborted], Open: n[open], Markers: n[marker], Gaps: n[compacted],
	}, count.Total)
	return strings.Join(words, " ")
}

func TestLiveAgreesWithDirectory(t *testing.T) {
	kafkatest.Slow(t)
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, id := c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), kafkatest.Name(t)
		a, b := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: id}), c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
		one := kafkatest.Values("v").With(kgo.GzipCompression())
		c.Produce(t, topic, 0, kafkatest.Values("0", "1"))
		a.Produce(t, topic, 0, one)
		b.Produce(t, topic, 0, one)
		b.Abort(t)
		c.WaitHW(t, topic, 0, 5)
		b.Produce(t, topic, 0, one)
		a.Produce(t, topic, 0, one)
		a.Commit(t)
		c.WaitLSO(t, topic, 0, 5)
		c.DeleteRecords(t, topic, 0, 1)
		require.Equal(t, "deleted non_transactional committed aborted marker open committed marker beyond_end", explainAll(t, c, topic))

		brokers := "-b" + c.Addrs()[0]
		c.Produce(t, topic, 1, one)
		out, _ := rcc(t, 0, "count", topic, brokers)
		require.Regexp(t, `total[ -]+2 +2 +1 +1 +2 +0\n8 offsets`, out)
		out, _ = rcc(t, 0, "explain", topic+"/0@6", brokers)
		require.Regexp(t, `(?s)held back.*LSO at 5.*rcc txn blocked`, out)
		window := rccJSON[timeline](t, 0, "timeline", topic, "-o2", "-e3", brokers).Charts[0]
		require.Equal(t, []*picture.Lane{{Name: id, ProducerID: a.ID(), OpenOffset: -1, Cells: []picture.Cell{{Committed: 1}}}}, window.Lanes)
	})
}

func TestRealCompactedLog(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"cleanup.policy": "compact", "segment.ms": "60000", "min.cleanable.dirty.ratio": "0"}})
	produce := func(age time.Duration, keys ...string) {
		b := kafkatest.Batch{Timestamp: time.Now().Add(-age).UnixMilli()}
		for _, key := range keys {
			b.Records = append(b.Records, kafkatest.Record{Key: []byte(key), Value: []byte("v")})
		}
		c.Produce(t, topic, 0, b)
	}
	produce(time.Hour, "a", "b")
	produce(time.Hour, "a")
	produce(time.Hour, "a")
	produce(0, "rolls the segment")
	kafkatest.Wait(t, "compaction", func(context.Context) (string, bool) {
		return "", rccJSON[countReport](t, 0, "count", topic, "-b", c.Addrs()[0]).Total.Gaps == 2
	})
	require.Equal(t, "compacted non_transactional compacted non_transactional non_transactional beyond_end", explainAll(t, c, topic))
}
