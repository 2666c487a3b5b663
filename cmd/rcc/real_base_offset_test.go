package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// seekingPoller is kgo's client or the consumer.
type seekingPoller interface {
	PollFetches(context.Context) kgo.Fetches
	SetOffsets(map[string]map[int32]kgo.EpochOffset)
}

// readPastError reads up to offset 99, and seeks to 4 after the first error. Each value must name its offset.
func readPastError(t *testing.T, client seekingPoller, topic string) (before, after []string, failure error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for got := &before; !slices.Contains(*got, "99"); {
		fetches := client.PollFetches(ctx)
		for _, r := range fetches.Records() {
			require.Equal(t, fmt.Sprint(r.Offset), string(r.Value))
			*got = append(*got, string(r.Value))
		}
		if err := fetches.Err(); err != nil {
			require.NoError(t, failure, "a second error: %v", err)
			failure = err
			got = &after
			client.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: 4}}})
		}
	}
	return before, after, failure
}

func TestRealRaisedBaseOffset(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Tools: true})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	var all []string
	for offset := range 100 {
		all = append(all, fmt.Sprint(offset))
		c.Produce(t, topic, 0, kafkatest.Values(all[offset]))
	}

	// One bit turns the base offset 3 into 67.
	dir := c.Local().Node(0).PartitionDir(topic, 0)
	path := filepath.Join(dir, "00000000000000000000.log")
	log, err := os.ReadFile(path)
	require.NoError(t, err)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = file.WriteAt([]byte{67}, int64(len(slices.Concat(batchtest.WholeBatches(log)[:3]...))+7))
	require.NoError(t, errors.Join(err, file.Close()))

	consumer, err := rcconsumer.New(append(c.Options(), kgo.ConsumeTopics(topic))...)
	require.NoError(t, err)
	defer consumer.Close()
	before, after, failure := readPastError(t, consumer, topic)
	require.Equal(t, all[:3], before)
	require.Equal(t, all[4:], after)
	var e *rcconsumer.BatchError
	require.ErrorAs(t, failure, &e)
	require.Equal(t, []int64{3, 3}, []int64{e.BaseOffset, e.LastOffset})

	before, after, _ = readPastError(t, c.Client(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())), topic)
	require.Equal(t, all[:3], before, "kgo")
	require.Equal(t, all[4:], after, "kgo")

	for _, test := range []struct {
		flags string
		want  []string
		fails bool
	}{
		{"", all[:3], true},
		{"-o 4", all[4:], false},
		{"--last 50", all[50:], false},
		{"--last 96", all[4:], false},
		{"--last 96 --isolation-level read_uncommitted", all[4:], false},
		{"--last 98", nil, true},
	} {
		var stdout, stderr bytes.Buffer
		args := slices.Concat([]string{"consume", topic, "-q", "-e", "stable", "-f", "%v "}, lagBrokers(c), strings.Fields(test.flags))
		code := run(t.Context(), args, nil, &stdout, &stderr)
		require.Equal(t, strings.Join(test.want, " "), strings.TrimSpace(stdout.String()), "%s: %s", test.flags, &stderr)
		require.Equal(t, test.fails, code != cli.ExitOK, "%s: %s", test.flags, &stderr)
		if test.fails {
			require.Contains(t, stderr.String(), "batch 3-3: base offset", test.flags)
		}
	}
	require.Contains(t, string(requireExit(t, cli.ExitFindings, "segment", "verify", dir)), "ends at 67, but the next one starts at 4")
}
