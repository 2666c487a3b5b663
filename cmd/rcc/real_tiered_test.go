package main

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/kafkatest"
)

// A remote read that is over quota or slow gives an empty response below the LSO,
// which must not end the read.
func TestRealConsumeTieredTopic(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Tiered(t)
	topic, committed := cluster.TieredTopic(t, 1, 30)
	var want strings.Builder
	for _, offset := range committed[0] {
		fmt.Fprintf(&want, "%d ", offset)
	}
	args := []string{topic, "-b", cluster.Addrs()[0], "--until", "stable", "-f", "%o "}
	requireAllPrinted := func(t *testing.T, m *consumeRun) {
		t.Helper()
		require.Equal(t, ExitOK, m.exitCode(t), &m.errs)
		require.Equal(t, len(committed[0]), printed(m), &m.errs)
		require.Equal(t, want.String(), m.out.String())
	}

	t.Run("kgo", func(t *testing.T) { cluster.RequireKgoReads(t, topic, committed) })
	t.Run("quota", func(t *testing.T) { requireAllPrinted(t, startConsume(t, args...)) })
	t.Run("slow reads", func(t *testing.T) {
		require.NoError(t, cluster.Local().SetRemoteReadDelay(topic, kafkatest.SlowRemoteRead))
		m := startConsume(t, args...)
		kafkatest.Wait(t, "the reason for the wait, or the exit", func(context.Context) (string, bool) {
			return m.errs.String(), strings.Contains(m.errs.String(), "no_data_below_end") || len(m.code) > 0
		})
		require.NoError(t, cluster.Local().SetRemoteReadDelay(topic, 0))
		requireAllPrinted(t, m)
	})
}
