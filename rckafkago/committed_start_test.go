package rckafkago_test

import (
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rckafkago"
)

func TestCloseNamesTheOptionForAProgramThatNeverCommits(t *testing.T) {
	t.Parallel()
	idle := func(f *fixture, r *rckafkago.Reader) { _ = f.fetchError(r) }
	fetch := func(f *fixture, r *rckafkago.Reader) []kafka.Message {
		idle(f, r)
		return f.fetch(r, f.Produce(f.t, f.topic, 0, kafkatest.Values("new")))
	}
	fetchOnly := func(f *fixture, r *rckafkago.Reader) { fetch(f, r) }
	for name, test := range map[string]struct {
		start    int64
		opts     []kgo.Opt
		program  func(*fixture, *rckafkago.Reader)
		warnings [2]int // of two runs
	}{
		"FetchMessage": {kafka.LastOffset, nil, fetchOnly, [2]int{1, 1}},
		"no message":   {kafka.LastOffset, nil, idle, [2]int{1, 0}},
		"the option":   {kafka.LastOffset, []kgo.Opt{rcconsumer.CommitStartOffset(false)}, fetchOnly, [2]int{}},
		"FirstOffset":  {kafka.FirstOffset, nil, idle, [2]int{}},
		"ReadMessage": {kafka.LastOffset, nil, func(f *fixture, r *rckafkago.Reader) {
			_, _ = r.ReadMessage(f.within(time.Minute))
		}, [2]int{}},
		"CommitMessages": {kafka.LastOffset, nil, func(f *fixture, r *rckafkago.Reader) {
			require.NoError(f.t, r.CommitMessages(f.t.Context(), fetch(f, r)...))
		}, [2]int{}},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				for run, want := range test.warnings {
					var log logLines
					r := f.reader(kafka.ReaderConfig{GroupID: f.group, StartOffset: test.start, ErrorLogger: &log}, test.opts...)
					test.program(f, r)
					require.Empty(t, log.all())
					for range 2 {
						require.NoError(t, r.Close())
					}
					require.Len(t, log.containing("CommitStartOffset(false)"), want, "run %d", run)
				}
				if test.opts != nil {
					require.EqualValues(t, -1, f.committed())
				}
			})
		})
	}
}

// The consumer commits the added partition's start. The advice would make the operator delete a committing program's offsets.
func TestRunWithoutMessagesAfterAnAddedPartitionGetsNoAdvice(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var log logLines
		config := kafka.ReaderConfig{GroupID: f.group, StartOffset: kafka.LastOffset, ErrorLogger: &log}
		r := f.reader(config)
		_ = f.fetchError(r)
		require.NoError(t, r.CommitMessages(t.Context(), f.fetch(r, f.Produce(t, f.topic, 0, kafkatest.Values("new")))...))
		require.NoError(t, r.Close())
		_, err := f.Admin().CreatePartitions(t.Context(), 1, f.topic)
		require.NoError(t, err)

		members := []*rckafkago.Reader{f.reader(config), f.reader(config)} // one gets only the added partition
		for _, r := range members {
			_ = f.fetchError(r)
		}
		for _, r := range members {
			require.NoError(t, r.Close())
		}
		require.Empty(t, log.containing("CommitStartOffset(false)"))
	})
}
