package clientcheck

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// programWord as the first argument makes the test binary a consumer program. Its quirks follow.
const programWord = "consumer"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == programWord {
		os.Exit(quirks(os.Args[2:]).consume())
	}
	kafkatest.RaiseParallelism()
	os.Exit(m.Run())
}

// command returns the command line of a kgo consumer, which is correct apart from its quirks.
func command(q ...string) []string { return append([]string{os.Args[0], programWord}, q...) }

type quirks []string

func (q quirks) has(quirk string) bool { return slices.Contains(q, quirk) }

func (q quirks) options() []kgo.Opt {
	opts := []kgo.Opt{kgo.SeedBrokers(os.Getenv("RCC_BOOTSTRAP")), q.debugLog()}
	if !q.has("read_uncommitted") {
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if q.has("keeps markers") || q.has("commits markers") || q.has("crashes at a marker") {
		opts = append(opts, kgo.KeepControlRecords())
	}
	if q.has("starts at the end") || os.Getenv("RCC_RESET") == "latest" && !q.has("no group") {
		opts = append(opts, kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
	}
	if q.has("fetches single batches") {
		opts = append(opts, kgo.FetchMaxPartitionBytes(1))
	}
	if q.has("fetches 700 KB") {
		opts = append(opts, kgo.FetchMaxPartitionBytes(700_000))
	}
	name := os.Getenv("RCC_TOPIC")
	if q.has("wrong topic") {
		name = "orders"
	}
	if q.has("no group") {
		return append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{name: {0: kgo.NewOffset().AtStart()}}))
	}
	if q.has("commits the LSO") {
		opts = append(opts, kgo.AutoCommitMarks())
	}
	if q.has("commits on poll") {
		opts = append(opts, kgo.GreedyAutoCommit())
	}
	return append(opts, kgo.ConsumerGroup(os.Getenv("RCC_GROUP")), kgo.ConsumeTopics(name),
		kgo.HeartbeatInterval(100*time.Millisecond), kgo.AutoCommitInterval(100*time.Millisecond))
}

func (q quirks) consume() (exitCode int) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if q.has("starts slowly") {
		time.Sleep(3 * time.Second)
	}
	client, err := kgo.NewClient(q.options()...)
	if err != nil {
		return 1
	}
	defer client.Close()
	var out io.Writer = os.Stdout
	if q.has("prints to stderr") {
		out = os.Stderr
	}
	if q.has("buffers") {
		buffered := bufio.NewWriter(out)
		defer buffered.Flush() //nolint:errcheck // the checker sees a failure
		out = buffered
	}
	idle := time.AfterFunc(time.Hour, func() { os.Exit(124) })
	for rewound := false; ctx.Err() == nil; {
		fetches := client.PollFetches(ctx)
		if q.has("times out") && fetches.NumRecords() > 0 { // not from the start, because a join can be slow
			idle.Reset(2500 * time.Millisecond)
		}
		if q.has("logs responses") && fetches.NumRecords() > 0 {
			fmt.Fprintln(os.Stderr, "DEBUG RCC0Z RCC1Z RCC2Z RCC3Z RCC4Z")
		}
		if (q.has("logs responses") || q.has("handles late")) && fetches.NumRecords() > 0 && !contexts.Sleep(ctx, 300*time.Millisecond) {
			return 0
		}
		for _, r := range fetches.Records() {
			if exitCode, exit := q.handle(ctx, r, out); exit {
				return exitCode
			}
			if q.has("rewinds") && r.Attrs.IsTransactional() && !rewound {
				rewound = true
				client.SetOffsets(map[string]map[int32]kgo.EpochOffset{r.Topic: {r.Partition: {Epoch: -1, Offset: r.Offset}}})
				break
			}
		}
		if q.has("prints a line per poll") {
			fmt.Fprintln(out)
		}
		if q.has("commits the LSO") {
			fetches.EachPartition(func(p kgo.FetchTopicPartition) {
				client.MarkCommitRecords(&kgo.Record{Topic: p.Topic, Partition: p.Partition, Offset: p.LastStableOffset - 1})
			})
		}
		if q.has("commits the high watermark") {
			fetches.EachPartition(func(p kgo.FetchTopicPartition) {
				_ = client.CommitRecords(ctx, &kgo.Record{Topic: p.Topic, Partition: p.Partition, Offset: p.HighWatermark - 1})
			})
		}
	}
	return 0
}

func (q quirks) handle(ctx context.Context, r *kgo.Record, out io.Writer) (exitCode int, exit bool) {
	transactional := r.Attrs.IsTransactional()
	switch {
	case r.Attrs.IsControl() && q.has("crashes at a marker"):
		return 7, true
	case r.Attrs.IsControl() && !q.has("keeps markers"):
	case transactional && q.has("drops"), q.has("prints nothing"):
	case transactional && q.has("drops once") && isFirstTime():
	case transactional && q.has("drops another the second time") && (isFirstTime() || r.Offset > 1):
	case transactional && q.has("crashes"), transactional && q.has("crashes once") && isFirstTime():
		fmt.Fprintln(os.Stderr, "fatal: \x1b[2J]]> cannot decode")
		return 7, true
	case transactional && q.has("crashes later the second time") && (isFirstTime() || r.Offset > 1):
		return 7, true
	case transactional && q.has("quits"):
		return 0, true
	case transactional && q.has("hangs"):
		<-ctx.Done()
		return 0, true
	case transactional && q.has("echoes"):
		fmt.Fprintf(out, "%s\n%[1]s\n", r.Value)
	case transactional && q.has("floods"):
		for ctx.Err() == nil {
			_, _ = out.Write(make([]byte, 1<<20))
		}
		return 0, true
	case transactional && q.has("is busy printing"):
		_, _ = out.Write(make([]byte, 2*heavyOutputBytes))
		<-ctx.Done()
		return 0, true
	case q.print(r, out):
	case q.has("prints twice, on several lines"):
		fmt.Fprintf(out, "record %d\n  value %s\n  again %q\n", r.Offset, r.Value, r.Value)
	case q.has("prints offsets"):
		fmt.Fprintln(out, "offset", r.Offset)
	case q.has("prints no line ends"):
		fmt.Fprint(out, strconv.Quote(string(r.Value)))
	default:
		if q.has("handles slowly") {
			time.Sleep(1200 * time.Millisecond)
		}
		fmt.Fprintf(out, "%s\n", r.Value)
	}
	return 0, false
}

// isFirstTime reports whether it could create the directory that the last argument names.
func isFirstTime() bool { return os.Mkdir(os.Args[len(os.Args)-1], 0o700) == nil }
