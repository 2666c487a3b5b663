//go:build unix

package rcworker_test

import (
	"context"
	"math"
	"os"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcworker"
)

func TestGuideShowsTheExamples(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return strings.ReplaceAll(string(text), "\t", "")
	}
	examples := regexp.MustCompile(`func Example\w*`).ReplaceAllString(read("example_test.go")+read("example_recipes_test.go"), "func main")
	code := regexp.MustCompile("(?s)```go\n(.*?)```")
	blocks := code.FindAllStringSubmatch(read("../docs/worker.md"), -1)
	require.NotEmpty(t, blocks)
	blocks = append(blocks, code.FindStringSubmatch(read("../docs/exactly-once.md")))
	for _, block := range blocks {
		require.Contains(t, examples, block[1])
		require.LessOrEqual(t, strings.Count(block[1], "\n"), 25)
	}

	program := regexp.MustCompile("(?s)import \\(\n(.*?)\\)\n\n(func main.*?)```").FindStringSubmatch(read("../README.md"))
	require.NotEmpty(t, program)
	require.Subset(t, strings.Fields(examples), strings.Fields(program[1]), "imports")
	require.Contains(t, examples, program[2])
}

func TestServiceCommitsWhatItPrintsAndStopsAtASignal(t *testing.T) {
	cluster := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, topic))
	defer cluster.Close()
	t.Setenv("BROKER", cluster.ListenAddrs()[0])
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.DefaultProduceTopic(topic))
	require.NoError(t, err)
	defer producer.Close()
	require.NoError(t, producer.ProduceSync(t.Context(), kgo.StringRecord("paid")).FirstErr())

	output, stdout, err := os.Pipe()
	require.NoError(t, err)
	defer output.Close()
	defer stdout.Close()
	defer func(old *os.File) { os.Stdout = old }(os.Stdout)
	os.Stdout = stdout
	go func() {
		line := make([]byte, len("paid\n"))
		_, err := output.Read(line)
		assert.NoError(t, err)
		assert.Equal(t, "paid\n", string(line))
		assert.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	}()
	Example()
	require.EqualValues(t, 1, cluster.GroupInfo(group).Commits[topic][0].Offset)
}

// flakyBank refuses the first charges, and stops the service after one has succeeded.
type flakyBank struct {
	refusals int
	charged  []Invoice
}

func (b *flakyBank) Charge(_ context.Context, invoice Invoice) error {
	if b.refusals > 0 {
		b.refusals--
		return errHandler
	}
	b.charged = append(b.charged, invoice)
	return syscall.Kill(os.Getpid(), syscall.SIGTERM)
}

func TestServiceRetriesAnOutageAndSetsAMalformedRecordAside(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, topic, deadTopic)}})
	t.Setenv("BROKER", c.Addrs()[0])
	c.Produce(t, topic, 0, kafkatest.Values("malformed", `{"ID": 7}`))
	bank := &flakyBank{refusals: 2}
	db = bank
	Example_deadLetterTopic()

	require.Equal(t, []Invoice{{ID: 7}}, bank.charged)
	require.EqualValues(t, 2, c.Fake().GroupInfo(group).Commits[topic][0].Offset)
	dead := readAll(t, c, deadTopic)
	require.Len(t, dead, 1)
	require.Equal(t, "malformed", string(dead[0].Value))
}

func TestRecordIsGivenUpByItsAge(t *testing.T) {
	db = &flakyBank{refusals: math.MaxInt}
	kafkatest.Virtual(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, topic, deadTopic)}}, func(t *testing.T, c *kafkatest.Cluster) {
		f := &fixture{c, t}
		order := &kgo.Record{Topic: topic, Value: []byte(`{"ID": 7}`), Timestamp: time.Now().Add(-59 * time.Minute)}
		require.NoError(t, c.Client(t).ProduceSync(t.Context(), order).FirstErr())
		m := f.start(rcworker.Config{Handle: billForAnHour, Retries: math.MaxInt, DeadLetterTopic: deadTopic})
		time.Sleep(55 * time.Second)
		require.Zero(t, m.Stats().DeadLettered)
		time.Sleep(20 * time.Second)
		require.Len(t, readAll(t, c, deadTopic), 1)
	})
}

func TestTransformServiceCommitsItsOutput(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, topic, outputTopic)}})
	t.Setenv("BROKER", c.Addrs()[0])
	c.Produce(t, topic, 0, kafkatest.Values("paid"))
	var once sync.Once
	c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Observe: true, When: func(kmsg.Request) bool {
		once.Do(func() { assert.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGTERM)) })
		return false
	}})
	Example_transform()

	require.EqualValues(t, 1, c.Fake().GroupInfo("enricher").Commits[topic][0].Offset)
	require.Equal(t, "PAID", (&fixture{c, t}).output())
}
