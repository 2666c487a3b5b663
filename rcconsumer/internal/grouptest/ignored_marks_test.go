package grouptest

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestIgnoredMarksAreLoggedOnceAndFailTheirCommit(t *testing.T) {
	for name, mark := range map[string]func(*rcconsumer.Consumer, *kgo.Record){
		"records": func(c *rcconsumer.Consumer, r *kgo.Record) { c.MarkCommitRecords(r) },
		"offsets": func(c *rcconsumer.Consumer, r *kgo.Record) {
			c.MarkCommitOffsets(map[string]map[int32]kgo.EpochOffset{r.Topic: {r.Partition: {Epoch: -1, Offset: r.Offset + 1}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			defer slog.SetDefault(slog.Default())
			slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
			rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a", "b")
				c := env.Consumer(rctest.InGroup()...)
				records := rctest.Read(t, c, 2)
				c.MarkCommitRecords()
				require.NoError(t, c.CommitMarkedOffsets(t.Context()), "nothing is marked")
				mark(c, records[0])
				mark(c, records[1])
				require.ErrorContains(t, c.CommitMarkedOffsets(t.Context()), "kgo.AutoCommitMarks")

				alone := env.Consumer(rctest.StartAt(0))
				mark(alone, rctest.Read(t, alone, 2)[0])
				require.NoError(t, alone.CommitMarkedOffsets(t.Context()), "without a group, kgo rejects the option")
			})
			require.Equal(t, 1, strings.Count(log.String(), "kgo.AutoCommitMarks"), &log)
		})
	}
}
