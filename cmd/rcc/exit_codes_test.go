package main

import (
	"bytes"
	"context"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// trait is something that a command does, which decides the situations it can meet.
type trait int

const (
	connects       trait = 1 << iota
	takesPartition       // as TOPIC/PARTITION
	fetches              // record batches
	readsDirectory
	takesOffset
	// gates marks rcc check and the commands for alerts, whose exit code is a verdict.
	// They exit with 4 where the others exit with 1.
	gates

	inspects = connects | takesPartition | fetches | readsDirectory
)

// commandLine is a command with arguments. $P stands for a partition, and $O for an
// offset.
type commandLine struct {
	path, args string
	traits     trait
}

var commandLines = []commandLine{
	{"consume", "$P -o $O -e hw", connects | takesPartition | fetches | takesOffset},
	{"explain", "$P@$O", inspects | takesOffset},
	{"count", "$P", inspects},
	{"timeline", "$P -o $O", inspects | takesOffset},
	{"lag", "$P -g g", connects | takesPartition | fetches | gates},
	{"check audit", "$P -o $O", connects | takesPartition | fetches | takesOffset | gates},
	{"txn blocked", "$P", connects | takesPartition | gates},
	{"txn hanging", "$P", connects | takesPartition | gates},
	{"txn producers", "$P", connects | takesPartition},
	{"txn abort", "$P@0", connects | takesPartition},
	{"txn commit", "$P@0", connects | takesPartition},
	{"txn list", "", connects},
	{"txn describe", "id", connects},
	{"txn terminate", "id", connects},
	{"demo", "", connects},
	{"check", "", connects | gates},
	{"check run", "--yes", connects | gates},
	{"check plan", "", connects | gates},
	{"check list", "", connects | gates},
	{"check cleanup", "", connects | gates},
	{"segment read", "$P", readsDirectory},
	{"segment dump", "$P", readsDirectory},
	{"segment txns", "$P", readsDirectory},
	{"segment verify", "$P", readsDirectory},
}

func commandLinesWith(traits trait) []commandLine {
	return slices.DeleteFunc(slices.Clone(commandLines), func(c commandLine) bool { return c.traits&traits != traits })
}

// run returns the exit code, and stdout followed by stderr.
func (c commandLine) run(t *testing.T, s setting, offset string) (int, string) {
	args := strings.Fields(c.path + " " + c.args)
	for i := range args {
		args[i] = strings.NewReplacer("$P", s.partition, "$O", offset).Replace(args[i])
	}
	if s.broker != "" {
		args = append(args, "-b", s.broker)
	}
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	code := run(ctx, args, nil, &stdout, &stderr)
	return code, stdout.String() + stderr.String()
}

func TestEveryCommandHasACommandLine(t *testing.T) {
	needNoLog := []string{"", "help", "txn", "segment", "check about", "check client", "check matrix", "check replay", "check statement", "exporter"}
	for _, cmd := range allCommands(newTestCommandLine()) {
		path := strings.Join(commandWords(cmd), " ")
		listed := slices.ContainsFunc(commandLines, func(c commandLine) bool { return c.path == path })
		require.True(t, listed || slices.Contains(needNoLog, path) || strings.HasPrefix(path, "completion"), path)
	}
}

// ordersBroker returns a broker whose topic orders has two partitions with three
// records each. Group g has consumed none of them.
func ordersBroker(t *testing.T) *kafkatest.Cluster {
	c := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(2, "orders")}})
	var offsets kadm.Offsets
	for p := range int32(2) {
		c.Produce(t, "orders", p, kafkatest.Values("a", "b", "c"))
		offsets.AddOffset("orders", p, 0, -1)
	}
	require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), "g", offsets))
	return c
}

// serveBatch responds to every Fetch with one batch.
func serveBatch(c *kafkatest.Cluster, batch []byte) *kafkatest.Cluster {
	c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		for _, topic := range req.(*kmsg.FetchRequest).Topics {
			p := kmsg.NewFetchResponseTopicPartition()
			p.HighWatermark = 3
			p.LastStableOffset = 3
			p.LogStartOffset = 0
			p.RecordBatches = batch
			resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{p}})
		}
		return resp, nil, true
	})
	return c
}

func directoryWith(t *testing.T, batches ...[]byte) string {
	dir := filepath.Join(t.TempDir(), "orders-0")
	require.NoError(t, os.Mkdir(dir, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "00000000000000000000.log"), slices.Concat(batches...), 0o600))
	return dir
}

// setting is where a command runs: at a broker or, without one, on a directory.
type setting struct{ broker, partition string }

func TestSameSituationHasSameExitCode(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	live := func(c *kafkatest.Cluster) setting { return setting{c.Addrs()[0], "orders/0"} }
	denied := func(keys ...kmsg.Key) setting {
		c := ordersBroker(t)
		c.Fake().Fault(kfake.Fault{Keys: keys, Topic: "orders", Err: kerr.TopicAuthorizationFailed, Count: -1})
		return live(c)
	}
	serving := func(b bt.Batch) []setting {
		return []setting{live(serveBatch(ordersBroker(t), b.Bytes())), {"", directoryWith(t, b.Bytes(), bt.Data(3, 3).Bytes())}}
	}
	healthy := []setting{live(ordersBroker(t)), {"", directoryWith(t, bt.Data(0, 2).Bytes())}}
	broker := healthy[0].broker
	hangsUp := rawServer(t, func(conn net.Conn) { _ = conn.Close() })

	type codes map[string]int
	const ok, failed, usage, findings, undecided = cli.ExitOK, cli.ExitError, cli.ExitUsage, cli.ExitFindings, cli.ExitUndecided
	for _, tt := range []struct {
		name     string
		applies  trait // to a live command
		settings []setting
		offset   string
		// The codes of commands without and with the trait gates.
		code, gateCode int
		except         codes
	}{
		{"healthy", fetches, healthy, "0", ok, ok, nil},
		{"malformed address", connects, []setting{{"host:port", "orders/0"}}, "0", usage, usage, nil},
		{"unreachable cluster", connects, []setting{{hangsUp.address, "orders/0"}}, "0", failed, undecided, nil},
		// abort refuses with 4 whenever the partition's verdict is unknown.
		{
			"unknown topic, partition or path", takesPartition,
			[]setting{{broker, "nope/0"}, {broker, "orders/7"}, {"", filepath.Join(t.TempDir(), "nope-0")}},
			"0", failed, undecided,
			codes{"txn abort": undecided, "txn commit": undecided},
		},
		// producers goes on to the other arguments, and marks its table as incomplete.
		{"no DESCRIBE", takesPartition, []setting{denied()}, "0", failed, undecided, codes{"txn abort": undecided, "txn commit": undecided, "txn producers": undecided}},
		{"no READ", fetches, []setting{denied(kmsg.Fetch)}, "0", failed, undecided, nil},
		{"offset beyond the end", takesOffset, healthy, "99", ok, undecided, nil},
		// For lag, 3 means that the limit is exceeded.
		{"wrong CRC", fetches, serving(bt.Data(0, 2).Flip(-2)), "0", findings, findings, codes{"lag": undecided}},
		{"unknown magic", fetches, serving(bt.Data(0, 2).OverrideMagic(9)), "0", findings, findings, codes{"lag": undecided}},
		{"not a log", readsDirectory, []setting{{"", t.TempDir()}}, "0", undecided, undecided, nil},
	} {
		for _, s := range tt.settings {
			applies := tt.applies | connects
			if s.broker == "" {
				applies = tt.applies&takesOffset | readsDirectory
			}
			for _, c := range commandLinesWith(applies) {
				want := tt.code
				if code, special := tt.except[c.path]; special {
					want = code
				} else if c.traits&gates != 0 {
					want = tt.gateCode
				}
				t.Run(tt.name+"/"+c.path, func(t *testing.T) {
					t.Parallel()
					code, output := c.run(t, s, tt.offset)
					require.Equal(t, want, code, "%v: %s", s, output)
				})
			}
		}
	}
}

func TestEveryCommandSpellsAPartitionTheSameWay(t *testing.T) {
	t.Parallel()
	c := ordersBroker(t)
	// A command fails if it selects partition 0.
	c.Fake().Fault(kfake.Fault{
		Keys:  []kmsg.Key{kmsg.ListOffsets, kmsg.Fetch, kmsg.DescribeProducers},
		Topic: "orders", Partitions: []int32{0}, Err: kerr.TopicAuthorizationFailed, Count: -1,
	})
	broker := c.Addrs()[0]
	for _, line := range commandLinesWith(takesPartition) {
		for _, valid := range []string{"orders/1", "orders/001"} {
			code, output := line.run(t, setting{broker, valid}, "0")
			if line.path == "txn abort" || line.path == "txn commit" {
				require.Contains(t, output, "no open transaction starts at orders/1@0")
				continue
			}
			require.Equal(t, cli.ExitOK, code, "%s %s: %s", line.path, valid, output)
		}
		for _, invalid := range []string{"orders/", "orders/-1", "orders/1/1", "orders/2147483648", "a b/1", "orders:1"} {
			code, output := line.run(t, setting{broker, invalid}, "0")
			require.Equal(t, cli.ExitUsage, code, "%s %s: %s", line.path, invalid, output)
			require.Equal(t, invalid == "orders:1", strings.Contains(output, "did you mean orders/1?"), output)
		}
	}
	for line, want := range map[string]int{
		"consume orders -p 1 -e hw":                  cli.ExitOK,
		"consume -t orders/1 orders/1 -e hw":         cli.ExitOK,
		"check audit orders --partition 1":           cli.ExitOK,
		"txn hanging --topic orders --partition 1":   cli.ExitOK,
		"txn producers --topic orders --partition 1": cli.ExitOK,
		"consume orders/1 orders -e hw":              cli.ExitError,
		"lag orders/1 orders/0":                      cli.ExitUndecided,
		"consume orders/1 -p 0":                      cli.ExitUsage,
		"consume orders/1 -g g":                      cli.ExitUsage,
	} {
		requireExit(t, want, append(strings.Fields(line), "-b", broker)...)
	}
}
