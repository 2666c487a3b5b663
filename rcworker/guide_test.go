//go:build unix

package rcworker_test

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestReadmeShowsTheExample(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return strings.ReplaceAll(string(text), "\t", "")
	}
	examples := strings.Replace(read("example_test.go"), "func Example", "func main", 1)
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

func TestReplayExampleCommitsItsLetter(t *testing.T) {
	kafkatest.Slow(t)
	cluster := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, deadTopic))
	defer cluster.Close()
	t.Setenv("BROKER", cluster.ListenAddrs()[0])
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	require.NoError(t, err)
	defer producer.Close()
	require.NoError(t, producer.ProduceSync(t.Context(), letterOf(group, 0, 7)).FirstErr())

	ExampleReplay()
	require.EqualValues(t, 1, cluster.GroupInfo(replayGroup).Commits[deadTopic][0].Offset)
}
