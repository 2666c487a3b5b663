package systemtest

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// commitStrategy is a commit mode with the function that each client calls after
// a poll.
type commitStrategy struct {
	name     string
	opts     []kgo.Opt
	consumer func(context.Context, *rcconsumer.Consumer, kgo.Fetches) error
	kgo      func(context.Context, *kgo.Client, kgo.Fetches) error
}

var commitStrategies = []commitStrategy{
	{name: "auto"},
	{name: "greedy", opts: []kgo.Opt{kgo.GreedyAutoCommit()}},
	{
		name: "manual", opts: []kgo.Opt{kgo.DisableAutoCommit()},
		consumer: func(ctx context.Context, c *rcconsumer.Consumer, _ kgo.Fetches) error {
			return c.CommitUncommittedOffsets(ctx)
		},
		kgo: func(ctx context.Context, c *kgo.Client, _ kgo.Fetches) error { return c.CommitUncommittedOffsets(ctx) },
	},
	{
		name: "records", opts: []kgo.Opt{kgo.DisableAutoCommit()},
		consumer: func(ctx context.Context, c *rcconsumer.Consumer, fs kgo.Fetches) error {
			return c.CommitRecords(ctx, fs.Records()...)
		},
		kgo: func(ctx context.Context, c *kgo.Client, fs kgo.Fetches) error {
			return c.CommitRecords(ctx, fs.Records()...)
		},
	},
	{
		name: "marks", opts: []kgo.Opt{kgo.AutoCommitMarks()},
		consumer: func(_ context.Context, c *rcconsumer.Consumer, fs kgo.Fetches) error {
			c.MarkCommitRecords(fs.Records()...)
			return nil
		},
		kgo: func(_ context.Context, c *kgo.Client, fs kgo.Fetches) error {
			c.MarkCommitRecords(fs.Records()...)
			return nil
		},
	},
}

// protocols returns the options for each group protocol that the cluster
// supports.
func protocols(c *kafkatest.Cluster) map[string][]kgo.Opt {
	all := map[string][]kgo.Opt{"classic": nil}
	if !strings.HasPrefix(c.Local().Version(), "3.") {
		all["KIP-848"] = []kgo.Opt{kgo.ServerSideBalancer()}
	}
	return all
}

// groupLags returns each group's lag on topic, according to Kafka's
// ConsumerGroupCommand.
func groupLags(t *testing.T, c *kafkatest.Cluster, topic string, groups []string) map[string]int64 {
	t.Helper()
	args := []string{"--bootstrap-server", c.Addrs()[0], "--describe"}
	for _, g := range groups {
		args = append(args, "--group", g)
	}
	out, err := c.Local().Tool(t.Context(), "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", args...)
	require.NoError(t, err)
	lags := make(map[string]int64)
	for _, row := range strings.Split(out, "\n") {
		f := strings.Fields(row)
		if len(f) < 6 || !slices.Contains(groups, f[0]) || f[1] != topic {
			continue
		}
		lag, err := strconv.ParseInt(f[5], 10, 64)
		require.NoError(t, err, row)
		lags[f[0]] += lag
	}
	require.Len(t, lags, len(groups), out)
	return lags
}

func TestRealGroupsReachLagZero(t *testing.T) {
	checkGoroutineLeaks(t)
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{Tools: true}), kafkatest.TopicConfig{Partitions: 1})
	w := l.writer(t, "w", kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	w.writeTxn(t, 0, commit, 10, 5)
	w.writeTxn(t, 0, abort, 3)
	w.writeTxn(t, 0, commit, 7)
	w.writeTxn(t, 0, abort, 4)
	end := l.waitStable(t, 0)

	var ours, ref []string
	base := []kgo.Opt{
		kgo.SeedBrokers(l.c.Addrs()...), kgo.ConsumeTopics(l.topic), kgo.AutoCommitInterval(200 * time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	}
	for protocol, opts := range protocols(l.c) {
		for _, strategy := range commitStrategies {
			all := slices.Concat(base, opts, strategy.opts)
			name := fmt.Sprintf("%s-%s-%s", kafkatest.Name(t), protocol, strategy.name)
			ours = append(ours, name)
			ref = append(ref, name+"-kgo")
			startWorker(t, strategy, append(slices.Clone(all), kgo.ConsumerGroup(name)))
			startKgoWorker(t, strategy, append(slices.Clone(all), kgo.ConsumerGroup(name+"-kgo")))
		}
	}
	waitForGroupCommits(t, l, ours, end)
	w.begin(abort)
	for range 50 {
		w.batch(t, 0, 100)
	}
	w.end(t)
	end = l.waitStable(t, 0)
	waitForGroupCommits(t, l, ours, end)

	for group, lag := range groupLags(t, l.c, l.topic, ours) {
		require.Zero(t, lag, group)
	}
	lagging := groupLags(t, l.c, l.topic, ref)
	for group, lag := range lagging {
		require.Greater(t, lag, int64(5000), group)
	}
	t.Logf("log end offset %d; ConsumerGroupCommand lag: 0 for %d rcconsumer groups, %v for kgo", end, len(ours), lagging)
}

// waitForGroupCommits waits until every group has committed offset for partition
// 0.
// A static member that closes keeps its assignment for its successor, which must not
// have to wait for the session timeout (KIP-848).
func TestRealStaticMemberIsReplacedAtOnce(t *testing.T) {
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Partitions: 1})
	l.c.Produce(t, l.topic, 0, kafkatest.Values("a"))
	for name, opts := range protocols(l.c) {
		t.Run(name, func(t *testing.T) {
			var log rctest.WarningLog
			opts = append(opts, kgo.ConsumerGroup(kafkatest.Name(t)), kgo.ConsumeTopics(l.topic), kgo.InstanceID("static"), rctest.ManualCommit, kgo.WithLogger(&log))
			for range 2 {
				c := rctest.NewConsumer(t, l.c, opts...)
				began := time.Now()
				require.Len(t, rctest.NewCollector(c).PollTo(t, l.topic, 0, 1), 1)
				require.Less(t, time.Since(began), 30*time.Second, "the session timeout is 45 s")
				c.Close()
			}
			require.Empty(t, log.Lines())
		})
	}
}

func waitForGroupCommits(t *testing.T, l *expectedLog, groups []string, offset int64) {
	t.Helper()
	kafkatest.Wait(t, fmt.Sprintf("commits at %d", offset), func(ctx context.Context) (string, bool) {
		lagging := ""
		for _, g := range groups {
			resp, err := l.c.Admin().FetchOffsets(ctx, g)
			at, _ := resp.Lookup(l.topic, 0)
			if err != nil || at.At != offset {
				lagging += fmt.Sprintf(" %s:%d(%v)", g, at.At, err)
			}
		}
		return lagging, lagging == ""
	})
}

// startWorker starts a Consumer that polls and commits until the test ends.
func startWorker(t *testing.T, strategy commitStrategy, opts []kgo.Opt) {
	t.Helper()
	c, err := rcconsumer.New(opts...)
	require.NoError(t, err)
	startPollLoop(t, c.PollFetches, c.Close, func(ctx context.Context, fs kgo.Fetches) error {
		if strategy.consumer == nil {
			return nil
		}
		return strategy.consumer(ctx, c, fs)
	})
}

// startKgoWorker is like startWorker, with a kgo.Client.
func startKgoWorker(t *testing.T, strategy commitStrategy, opts []kgo.Opt) {
	t.Helper()
	c, err := kgo.NewClient(opts...)
	require.NoError(t, err)
	startPollLoop(t, c.PollFetches, c.Close, func(ctx context.Context, fs kgo.Fetches) error {
		if strategy.kgo == nil {
			return nil
		}
		return strategy.kgo(ctx, c, fs)
	})
}

func startPollLoop(t *testing.T, poll func(context.Context) kgo.Fetches, done func(), then func(context.Context, kgo.Fetches) error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() {
		for {
			fs := poll(ctx)
			err := fs.Err()
			if err == nil {
				err = then(ctx, fs)
			}
			if err != nil {
				result <- err
				return
			}
		}
	}()
	t.Cleanup(func() {
		cancel()
		require.ErrorIs(t, <-result, context.Canceled)
		done()
	})
}

// killedAppEnv is the environment variable that makes the test binary run as the
// application of TestRealKilledApplicationLosesNoRecords. The application prints
// each record's offset after processing it.
const killedAppEnv = "RCCONSUMER_TEST_KILLED_APP"

// runKilledApp is the child process's main function. It reports false if the
// binary was started to run tests.
func runKilledApp() bool {
	config := strings.Fields(os.Getenv(killedAppEnv))
	if len(config) == 0 {
		return false
	}
	strategy := commitStrategies[must(strconv.Atoi(config[3]))]
	c := must(rcconsumer.New(append([]kgo.Opt{
		kgo.SeedBrokers(config[0]), kgo.ConsumeTopics(config[1]), kgo.ConsumerGroup(config[2]),
		kgo.InstanceID("the application"), // a restart need not wait for the session timeout
		kgo.AutoCommitInterval(100 * time.Millisecond),
	}, strategy.opts...)...))
	ctx := context.Background()
	for {
		fs := c.PollRecords(ctx, 20)
		must(0, fs.Err())
		fs.EachRecord(func(r *kgo.Record) {
			time.Sleep(time.Millisecond) // simulated processing
			fmt.Println("processed", r.Offset)
		})
		if strategy.consumer != nil {
			must(0, strategy.consumer(ctx, c, fs))
		}
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// After a kill, the application misses no record and reprocesses only
// uncommitted ones.
func TestRealKilledApplicationLosesNoRecords(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{})
	for i, strategy := range commitStrategies {
		if strategy.name == "greedy" {
			continue // commits before processing, so it loses records by design
		}
		t.Run(strategy.name, func(t *testing.T) {
			l := newExpectedLog(t, cluster, kafkatest.TopicConfig{Partitions: 1})
			w := l.writer(t, "w", kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
			for range 40 {
				w.writeTxn(t, 0, commit, 5, 5)
				w.writeTxn(t, 0, abort, 7)
			}
			end := l.waitStable(t, 0)
			app := appProcess{l: l, group: kafkatest.Name(t), strategy: i, processed: map[int64]int{}}
			for _, lines := range []int{30, 77, 150} {
				app.run(t, func(total int) bool { return total >= lines })
			}
			app.run(t, func(int) bool { return app.committed(t) == end })
			for _, want := range l.visible(0, false, 0, end) {
				require.Positive(t, app.processed[want.Offset], "offset %d was never processed", want.Offset)
				delete(app.processed, want.Offset)
			}
			require.Empty(t, app.processed, "aborted records were processed")
			t.Logf("400 records, killed 3 times: %d reprocessed", app.reprocessed)
		})
	}
}

// appProcess runs the application as a child process.
type appProcess struct {
	l           *expectedLog
	group       string
	strategy    int
	processed   map[int64]int
	reprocessed int
}

func (a *appProcess) committed(t *testing.T) int64 {
	t.Helper()
	offset := int64(-1)
	kafkatest.Wait(t, "the group's commit", func(ctx context.Context) (string, bool) {
		resp, err := a.l.c.Admin().FetchOffsets(ctx, a.group)
		if at, ok := resp.Lookup(a.l.topic, 0); ok {
			offset = at.At
		}
		return fmt.Sprint(err), err == nil
	})
	return offset
}

// run starts the application and kills it when enough returns true. total is the
// number of processed records over all runs, including repeats.
func (a *appProcess) run(t *testing.T, enough func(total int) bool) {
	t.Helper()
	from := a.committed(t)
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0]) // killed with SIGKILL
	cmd.Env = append(os.Environ(), killedAppEnv+"="+strings.Join([]string{a.l.c.Addrs()[0], a.l.topic, a.group, strconv.Itoa(a.strategy)}, " "))
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	lines := make(chan int64)
	go func() {
		defer close(lines)
		for s := bufio.NewScanner(out); s.Scan(); {
			if f := strings.Fields(s.Text()); len(f) == 2 && f[0] == "processed" {
				lines <- must(strconv.ParseInt(f[1], 10, 64))
			}
		}
	}()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for done := false; !done; {
		select {
		case o, ok := <-lines:
			require.True(t, ok, "the application exited unexpectedly")
			a.record(t, o, from)
			done = enough(a.total())
		case <-tick.C:
			done = enough(a.total())
		}
	}
	cancel()
	for o := range lines { // output written before the kill
		a.record(t, o, from)
	}
	_ = cmd.Wait()
}

func (a *appProcess) record(t *testing.T, offset, from int64) {
	t.Helper()
	require.GreaterOrEqual(t, offset, from, "a committed record was reprocessed")
	a.processed[offset]++
	if a.processed[offset] > 1 {
		a.reprocessed++
	}
}

func (a *appProcess) total() int { return len(a.processed) + a.reprocessed }
