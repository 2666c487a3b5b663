package rcconsumer_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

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
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Limit)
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
	if a.processed[offset]++; a.processed[offset] > 1 {
		a.reprocessed++
	}
}

func (a *appProcess) total() int { return len(a.processed) + a.reprocessed }
