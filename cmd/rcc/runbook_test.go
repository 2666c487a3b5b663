package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

const runbookPath = "../../docs/runbook.md"

func TestManualRunbookExplainsEachCauseOfTheHealthAlert(t *testing.T) {
	t.Parallel()
	sources := slices.Concat(goSources(t, "rcconsumer", false), goSources(t, "rcworker", false), goSources(t, "rcpostgres", false), goSources(t, "rctable", false))
	causes := captures(regexp.MustCompile(`Cause = "(\w+)"`), sources...)
	require.Contains(t, causes, "answer_late")
	causes = slices.DeleteFunc(causes, func(cause string) bool { return cause == "blocked_by_transaction" }) // it has another alert
	require.Subset(t, readManualPage(t, runbookPath).spans(), causes)
}

func TestManualRunbookHasASectionForEachAlert(t *testing.T) {
	t.Parallel()
	var alerts []string
	for _, path := range []string{"../../rcprom/alerts.yml", "alerts/exporter.yml"} {
		for _, rule := range strings.Split(readManualPage(t, path).text, "- alert: ")[1:] {
			name, _, _ := strings.Cut(rule, "\n")
			require.Contains(t, rule, "runbook: docs/runbook.md#"+strings.ToLower(name)+"\n")
			alerts = append(alerts, name)
		}
	}
	require.ElementsMatch(t, alerts, captures(regexp.MustCompile(`(?m)^### (.*)`), readManualPage(t, runbookPath).prose()))
}

// incident is a service that fails at each value that starts with "bad", and its operator.
type incident struct {
	*operator
	topic, group string

	mu      sync.Mutex
	handled []string
}

func newIncident(t *testing.T) *incident {
	c := kafkatest.Real(t, kafkatest.Config{Tools: true})
	return &incident{operator: newOperator(t, c, runbookPath), topic: c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), group: kafkatest.Name(t)}
}

func (in *incident) follow(block string, replacements ...string) int {
	return in.run(block, append(replacements, "orders", in.topic, "billing", in.group)...)
}

// skip runs as in a terminal, which shows errors and has no pipefail.
func (in *incident) skip(offset int) int {
	return in.follow("skipped.json", "group=", "exec 2>&1; set +o pipefail; group=", "offset=42", fmt.Sprint("offset=", offset))
}

// produce gives each record its value as its key.
func (in *incident) produce(partition int32, values ...string) {
	client := in.cluster.Client(in.t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for _, v := range values {
		require.NoError(in.t, client.ProduceSync(in.t.Context(), &kgo.Record{Topic: in.topic, Partition: partition, Key: []byte(v), Value: []byte(v)}).FirstErr())
	}
}

func (in *incident) handle(ctx context.Context, r *kgo.Record) error {
	if strings.HasPrefix(string(r.Value), "bad") {
		return errors.New(string(r.Value))
	}
	return in.accept(ctx, r)
}

func (in *incident) accept(_ context.Context, r *kgo.Record) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.handled = append(in.handled, string(r.Value))
	return nil
}

func (in *incident) options() []kgo.Opt {
	return append(in.cluster.Options(), kgo.ConsumerGroup(in.group), kgo.ConsumeTopics(in.topic), kgo.HeartbeatInterval(500*time.Millisecond))
}

func (in *incident) worker(cfg rcworker.Config) *rcworker.Worker {
	w, err := rcworker.New(cfg, in.options()...)
	require.NoError(in.t, err)
	return w
}

func (in *incident) start(cfg rcworker.Config) (stop func()) { return in.runWorker(in.worker(cfg)) }

func (in *incident) runWorker(w *rcworker.Worker) (stop func()) {
	ctx, cancel := context.WithCancel(in.t.Context())
	result := make(chan error, 1)
	go func() { result <- w.Run(ctx) }()
	return func() {
		cancel()
		require.NoError(in.t, <-result)
	}
}

// awaitHandled takes all values so far, sorted and without repeats.
func (in *incident) awaitHandled(want ...string) {
	kafkatest.Wait(in.t, fmt.Sprint("the records ", want), func(context.Context) (string, bool) {
		in.mu.Lock()
		defer in.mu.Unlock()
		slices.Sort(in.handled)
		in.handled = slices.Compact(in.handled)
		return fmt.Sprint(in.handled), slices.Equal(want, in.handled)
	})
}

func (in *incident) commit(offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(in.topic, 0, offset, -1)
	require.NoError(in.t, in.cluster.Admin().CommitAllOffsets(in.t.Context(), in.group, offsets))
}

func TestRealRunbookSkipsARecordThatStopsTheWorker(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	producer := in.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	producer.Produce(t, in.topic, 0, kafkatest.Values("a"))
	producer.Commit(t)
	producer.Produce(t, in.topic, 0, kafkatest.Values("aborted"))
	producer.Abort(t)
	in.cluster.WaitLSO(t, in.topic, 0, 4)
	in.produce(0, "bad", "b")
	in.commit(0)
	require.NotZero(t, in.skip(4), "an earlier record is unfinished")

	cfg := rcworker.Config{Handle: in.handle}
	require.ErrorContains(t, in.worker(cfg).Run(t.Context()), "partition 0 offset 4")
	in.commit(1) // before the marker, as other clients leave it
	in.produce(1, "c")
	require.Zero(t, in.skip(4))
	require.NotZero(t, in.skip(4), "a second run must not skip the next record")
	require.Regexp(t, `^.*"value":"bad".*\n$`, string(in.read("skipped.json")))
	defer in.start(cfg)()
	in.awaitHandled("a", "b", "c")
}

func TestRealRunbookSkipsTheFirstRecordOfANewGroup(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	in.produce(0, "expired", "bad", "a")
	in.cluster.DeleteRecords(t, in.topic, 0, 1)
	refuses := func(state string) {
		require.NotZero(t, in.skip(1), state)
		require.Contains(t, in.output, "no commit", state)
	}
	refuses("Kafka does not know the group")
	cfg := rcworker.Config{Handle: in.handle}
	require.ErrorContains(t, in.worker(cfg).Run(t.Context()), "partition 0 offset 1")
	refuses("the group is empty")

	require.Zero(t, in.follow("--to-earliest"))
	require.Zero(t, in.skip(1))
	defer in.start(cfg)()
	in.awaitHandled("a")
}

func TestRealSwitchingGuideErasesTheLeaderEpoch(t *testing.T) {
	t.Parallel()
	kafkatest.SkipIfSampling(t, "tests only Kafka's script")
	in := newIncident(t)
	in.operator = newOperator(t, in.cluster, "../../docs/switching.md")
	in.produce(0, "a", "b")
	var offsets kadm.Offsets
	offsets.AddOffset(in.topic, 0, 1, 0)
	require.NoError(t, in.cluster.Admin().CommitAllOffsets(t.Context(), in.group, offsets))

	require.Zero(t, in.follow("--to-current"))
	commits, err := in.cluster.Admin().FetchOffsets(t.Context(), in.group)
	require.NoError(t, err)
	require.EqualValues(t, 1, commits[in.topic][0].At)
	require.EqualValues(t, -1, commits[in.topic][0].LeaderEpoch)
}

func TestRealRunbookSkipsRecordsThatAreRetriedForever(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	in.produce(0, "bad-1", "bad-2")
	waiting := &kgo.Record{Topic: in.topic, Key: []byte("bad-1"), Value: []byte("waiting")}
	require.NoError(t, in.cluster.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(t.Context(), waiting).FirstErr())
	in.produce(0, "a")
	in.produce(1, "b")
	cfg := rcworker.Config{Handle: in.handle, Concurrency: 8, IsolateKeys: true, Retries: math.MaxInt}
	stopFirst, stopSecond := in.start(cfg), in.start(cfg)
	in.awaitHandled("a", "b")
	require.NotZero(t, in.skip(0), "members are running")
	stopFirst()
	stopSecond()

	require.NotZero(t, in.skip(1), "another key is unfinished")
	require.Zero(t, in.skip(0))
	require.Zero(t, in.skip(1))
	defer in.start(cfg)()
	in.awaitHandled("a", "b", "waiting")
}

func TestRealRunbookCountsAndReplaysTheBadRecordsOfABatch(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	in.produce(0, "a", "bad-id", "bad-sum", "bad-id", "b")
	dead := in.cluster.Topic(t, kafkatest.TopicConfig{})
	handle := in.handle
	cfg := rcworker.Config{Retries: -1, DeadLetterTopic: dead, HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
		for _, r := range records {
			if err := handle(ctx, r); err != nil {
				return rcworker.BadRecords{r: err}
			}
		}
		return nil
	}}
	stop := in.start(cfg)
	in.awaitHandled("a", "b")
	stop()

	handle = in.accept
	var log strings.Builder // of a first try with too late a time
	logger := rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})))
	stats, err := rcworker.Replay(t.Context(), cfg, time.Now(), append(in.options(), logger)...)
	require.NoError(t, err)
	require.Positive(t, stats.PassedOffsets)
	require.Zero(t, in.shell(captures(regexp.MustCompile(`rewind="(.*)"`), log.String())[0]))
	_, err = rcworker.Replay(t.Context(), cfg, time.Time{}, in.options()...)
	require.NoError(t, err)
	in.awaitHandled("a", "b", "bad-id", "bad-sum")

	require.NoError(t, in.cluster.Client(t).ProduceSync(t.Context(), &kgo.Record{Topic: dead}).FirstErr()) // a large letter can lack all headers
	require.Zero(t, in.follow("uniq -c", "orders.dead", dead))
	for _, line := range []string{`2 ["` + in.group + `","bad-id"]`, `1 ["` + in.group + `","bad-sum"]`, "1 [null,null]"} {
		require.Contains(t, in.output, line)
	}
}

func TestRealRunbookConfirmsAndRewinds(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	in.produce(0, "a", "b", "c")
	in.commit(0)
	in.cluster.DeleteRecords(t, in.topic, 0, 2)

	untested := slices.DeleteFunc(readManualPage(t, runbookPath).spans(), func(span string) bool { return !strings.HasPrefix(span, "rcc ") })
	confirm := func(command string, code int, text string) {
		untested = slices.DeleteFunc(untested, func(span string) bool { return span == command })
		require.Equal(t, code, in.shell(strings.NewReplacer("orders", in.topic, "billing", in.group).Replace(command)), command)
		require.Contains(t, in.output, text)
	}
	confirm("rcc lag -g billing", cli.ExitOK, "deleted")
	confirm("rcc check audit orders --replicas", cli.ExitOK, "0 findings")
	confirm("rcc count orders", cli.ExitOK, "COMMITTED")
	producer := in.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	producer.Produce(t, in.topic, 1, kafkatest.Values("open"))
	confirm("rcc txn blocked orders", cli.ExitFindings, "running")
	producer.Abort(t)
	require.Empty(t, untested)

	require.Zero(t, in.skip(2), "the commit is below the log start")
	require.Zero(t, in.follow("--to-earliest"))
	defer in.start(rcworker.Config{Handle: in.handle})()
	in.awaitHandled("c")
}
