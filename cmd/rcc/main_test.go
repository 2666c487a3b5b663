package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/cmd/rcc/internal/demo"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestMain(m *testing.M) {
	kafkatest.RaiseParallelism()
	testscript.Main(m, map[string]func(){"rcc": func() { os.Exit(realMain()) }, "terminal": terminalMain})
}

// The scripts run rcc as a subprocess against an in-process broker. The
// functions below implement the custom script commands.
func TestScripts(t *testing.T) {
	t.Parallel()
	unignoreSIGHUP(t)
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata",
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		UpdateScripts:       *clitest.Update,
		Deadline:            time.Now().Add(10 * time.Minute),
		Setup: func(env *testscript.Env) error {
			env.Setenv("GORACE", "atexit_sleep_ms=0") // avoids a one-second exit delay under -race
			env.Values[scriptEnvKey{}] = &scriptEnv{scripts: make(map[string]*demo.Script)}
			return nil
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"broker":       startBroker,
			"transact":     transact,
			"record":       writeRecord,
			"exits":        exits,
			"topics":       topics,
			"groups":       groups,
			"fault":        fault,
			"markfetches":  markFetches,
			"waitfetch":    waitFetch,
			"waitproduce":  waitProduce,
			"deleterecs":   deleteRecords,
			"occurrences":  occurrences,
			"committed":    committed,
			"groupfault":   groupFault,
			"waitfor":      waitFor,
			"partitiondir": writePartitionDir,
		},
	})
}

// unignoreSIGHUP gives subprocesses the default SIGHUP behavior. Under nohup(1),
// they would otherwise inherit the ignored signal.
func unignoreSIGHUP(t *testing.T) {
	t.Helper()
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(hangups) })
}

type scriptEnvKey struct{}

// scriptEnv holds the broker and clients of one script.
type scriptEnv struct {
	cluster *kfake.Cluster
	client  *kgo.Client
	admin   *kadm.Client
	scripts map[string]*demo.Script
	fetches *kfake.FaultHandle // counts Fetch requests
	writes  *kfake.FaultHandle // counts Produce requests
	seen    int                // number of Fetch requests at the last markfetches
}

func envOf(ts *testscript.TestScript) *scriptEnv { return ts.Value(scriptEnvKey{}).(*scriptEnv) }

// broker [TOPIC:PARTITIONS...] starts a broker and sets RCC_BROKERS.
func startBroker(ts *testscript.TestScript, _ bool, args []string) {
	env := envOf(ts)
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	ts.Check(err)
	ts.Defer(cluster.Close)
	env.cluster = cluster
	for _, arg := range args {
		topic, n, _ := strings.Cut(arg, ":")
		partitions, err := strconv.ParseInt(n, 10, 32)
		ts.Check(err)
		ts.Check(cluster.CreateTopic(topic, int32(partitions), nil))
	}
	env.client, err = kgo.NewClient(
		kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DisableIdempotentWrite(), // so that records carry no producer ID
	)
	ts.Check(err)
	ts.Defer(env.client.Close)
	env.admin = kadm.NewClient(env.client)
	env.fetches = cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Count: -1, Observe: true})
	env.writes = cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Count: -1, Observe: true})
	ts.Setenv("RCC_BROKERS", strings.Join(cluster.ListenAddrs(), ","))
}

// transact TOPIC PRODUCER:N|commit|abort... produces to partition 0. The
// producer named plain is non-transactional.
func transact(ts *testscript.TestScript, _ bool, args []string) {
	env := envOf(ts)
	s := env.scripts[args[0]]
	if s == nil {
		s = demo.NewScript(args[0], "", env.admin, []kgo.Opt{kgo.SeedBrokers(env.cluster.ListenAddrs()...)})
		env.scripts[args[0]] = s
		ts.Defer(func() { s.Close(context.Background()) })
	}
	for _, arg := range args[1:] {
		st := demo.Step{}
		var action string
		st.Producer, action, _ = strings.Cut(arg, ":")
		switch action {
		case "commit":
			st.Action = demo.Commit
		case "abort":
			st.Action = demo.Abort
		default:
			n, err := strconv.Atoi(action)
			ts.Check(err)
			st.Records = n
		}
		ts.Check(s.Run(context.Background(), st))
	}
}

// record TOPIC PARTITION UNIX-MS KEY VALUE [HEADER VALUE]... produces one
// non-transactional record. Arguments may contain Go escapes, and "null" means
// nil.
func writeRecord(ts *testscript.TestScript, _ bool, args []string) {
	env := envOf(ts)
	partition, err := strconv.ParseInt(args[1], 10, 32)
	ts.Check(err)
	ms, err := strconv.ParseInt(args[2], 10, 64)
	ts.Check(err)
	r := &kgo.Record{
		Topic: args[0], Partition: int32(partition), Timestamp: time.UnixMilli(ms),
		Key: unquoteArg(ts, args[3]), Value: unquoteArg(ts, args[4]),
	}
	for i := 5; i+1 < len(args); i += 2 {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(unquoteArg(ts, args[i])), Value: unquoteArg(ts, args[i+1])})
	}
	ts.Check(env.client.ProduceSync(context.Background(), r).FirstErr())
}

func unquoteArg(ts *testscript.TestScript, s string) []byte {
	if s == "null" {
		return nil
	}
	unquoted, err := strconv.Unquote(`"` + s + `"`)
	ts.Check(err)
	return []byte(unquoted)
}

// exits CODE COMMAND... runs a command and checks its exit code.
func exits(ts *testscript.TestScript, _ bool, args []string) {
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	err = ts.Exec(args[1], args[2:]...)
	got := 0
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		got = exit.ExitCode()
	} else {
		ts.Check(err)
	}
	if got != want {
		ts.Fatalf("exit code %d, want %d", got, want)
	}
}

// topics NAME... checks that exactly these topics exist.
func topics(ts *testscript.TestScript, neg bool, args []string) {
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(context.Background(), envOf(ts).client) // bypasses the metadata cache
	ts.Check(err)
	var names []string
	for _, topic := range resp.Topics {
		names = append(names, *topic.Topic)
	}
	slices.Sort(names)
	got := strings.Join(names, " ")
	if want := strings.Join(args, " "); (got == want) == neg {
		ts.Fatalf("topics %q, want %q (negated: %v)", got, want, neg)
	}
}

// groups NAME... checks that exactly these groups exist.
func groups(ts *testscript.TestScript, neg bool, args []string) {
	listed, err := envOf(ts).admin.ListGroups(context.Background())
	ts.Check(err)
	got := strings.Join(listed.Groups(), " ")
	if want := strings.Join(args, " "); (got == want) == neg {
		ts.Fatalf("groups %q, want %q (negated: %v)", got, want, neg)
	}
}

// fault API TOPIC PARTITION ERROR [COUNT] fails the partition's next COUNT
// requests to the API, or all of them.
func fault(ts *testscript.TestScript, _ bool, args []string) {
	codes := map[string]*kerr.Error{
		"TOPIC_AUTHORIZATION_FAILED": kerr.TopicAuthorizationFailed,
		"UNKNOWN_SERVER_ERROR":       kerr.UnknownServerError,
		"LEADER_NOT_AVAILABLE":       kerr.LeaderNotAvailable,
	}
	keys := map[string]kmsg.Key{"fetch": kmsg.Fetch, "produce": kmsg.Produce, "metadata": kmsg.Metadata, "listoffsets": kmsg.ListOffsets}
	partition, err := strconv.ParseInt(args[2], 10, 32)
	ts.Check(err)
	count := -1
	if len(args) > 4 {
		count, err = strconv.Atoi(args[4])
		ts.Check(err)
	}
	envOf(ts).cluster.Fault(kfake.Fault{
		Keys: []kmsg.Key{keys[args[0]]}, Topic: args[1], Partitions: []int32{int32(partition)}, Err: codes[args[3]], Count: count,
	})
}

// markfetches records the number of Fetch requests so far.
func markFetches(ts *testscript.TestScript, _ bool, _ []string) {
	env := envOf(ts)
	env.seen = env.fetches.Hits()
}

// waitfetch waits for a Fetch request after the last markfetches.
func waitFetch(ts *testscript.TestScript, _ bool, _ []string) {
	env := envOf(ts)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	ts.Check(env.fetches.Wait(ctx, env.seen+1))
}

// waitproduce waits for the first Produce request.
func waitProduce(ts *testscript.TestScript, _ bool, _ []string) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	ts.Check(envOf(ts).writes.Wait(ctx, 1))
}

// deleterecs TOPIC OFFSET advances the log start offset of partition 0.
func deleteRecords(ts *testscript.TestScript, _ bool, args []string) {
	offset, err := strconv.ParseInt(args[1], 10, 64)
	ts.Check(err)
	ts.Check(envOf(ts).cluster.DeleteRecords(args[0], 0, offset))
}

// waitfor FILE TEXT waits until a background command has written TEXT to FILE.
func waitFor(ts *testscript.TestScript, _ bool, args []string) {
	for deadline := time.Now().Add(kafkatest.Timeout); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if text, _ := os.ReadFile(ts.MkAbs(args[0])); strings.Contains(string(text), args[1]) {
			return
		}
	}
	ts.Fatalf("%s lacks %q:\n%s", args[0], args[1], ts.ReadFile(args[0]))
}

// occurrences FILE N TEXT checks that TEXT occurs N times in FILE.
func occurrences(ts *testscript.TestScript, _ bool, args []string) {
	want, err := strconv.Atoi(args[1])
	ts.Check(err)
	if got := strings.Count(ts.ReadFile(args[0]), args[2]); got != want {
		ts.Fatalf("%q occurs %d times, want %d", args[2], got, want)
	}
}

// committed GROUP TOPIC PARTITION OFFSET checks the group's committed offset.
func committed(ts *testscript.TestScript, _ bool, args []string) {
	partition, err := strconv.ParseInt(args[2], 10, 32)
	ts.Check(err)
	want, err := strconv.ParseInt(args[3], 10, 64)
	ts.Check(err)
	if got := committedOffset(envOf(ts).cluster, args[0], args[1], int32(partition)); got != want {
		ts.Fatalf("group %s committed offset %d for %s/%d, want %d", args[0], got, args[1], partition, want)
	}
}

// committedOffset returns the group's committed offset, or -1 if it has none.
func committedOffset(cluster *kfake.Cluster, group, topic string, partition int32) int64 {
	if g := cluster.GroupInfo(group); g != nil {
		if c, ok := g.Commits[topic][partition]; ok {
			return c.Offset
		}
	}
	return -1
}

// groupfault API GROUP ERROR [COUNT] fails the group's next COUNT requests to
// the API, or all of them.
func groupFault(ts *testscript.TestScript, _ bool, args []string) {
	codes := map[string]*kerr.Error{
		"GROUP_AUTHORIZATION_FAILED":   kerr.GroupAuthorizationFailed,
		"COORDINATOR_LOAD_IN_PROGRESS": kerr.CoordinatorLoadInProgress,
		"UNKNOWN_MEMBER_ID":            kerr.UnknownMemberID,
	}
	keys := map[string]kmsg.Key{
		"offsetfetch": kmsg.OffsetFetch, "findcoordinator": kmsg.FindCoordinator,
		"joingroup": kmsg.JoinGroup, "offsetcommit": kmsg.OffsetCommit,
	}
	f := kfake.Fault{Keys: []kmsg.Key{keys[args[0]]}, Group: args[1], Err: codes[args[2]], Count: -1}
	if len(args) > 3 {
		count, err := strconv.Atoi(args[3])
		ts.Check(err)
		f.Count = count
	}
	envOf(ts).cluster.Fault(f)
}
