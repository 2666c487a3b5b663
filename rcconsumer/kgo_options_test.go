package rcconsumer_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// These tests cover the side effects of the options that the consumer adds to kgo's.

func TestClientFromKgoOptsIsIndependent(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b")
		c := env.consumer(inGroup(manualCommit)...)
		require.Equal(t, []string{"a", "b"}, drain(c))
		second := env.kgoClient(append(slices.Clone(c.Kgo().Opts()), kgo.ConsumerGroup("second"))...)
		time.Sleep(10 * time.Second)
		require.Equal(t, []string{"a", "b"}, drain(second))
		require.Empty(t, drain(c), "the first client must not rewind")
		second.Close()
		env.produce(topic, 0, "c")
		require.Equal(t, []string{"c"}, drain(c), "the first client must keep its partitions")
	})
}

func TestClientFromSessionOptsIsIndependent(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		second, err := kgo.NewClient(e.Client().Kgo().Opts()...)
		require.NoError(t, err)
		second.Close()
		e.copy("abc")
		e.commit()
	})
}

func TestTransactionalIDReportsDisabledAutoCommit(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		for _, opts := range [][]kgo.Opt{inGroup(), inGroup(kgo.TransactionalID("x")), {kgo.TransactionalID("x")}} {
			require.Equal(t, env.kgoClient(opts...).OptValue(kgo.DisableAutoCommit), env.consumer(opts...).OptValue(kgo.DisableAutoCommit))
		}
	})
}

func TestRejectedManualCommitIsLogged(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		var log warningLog
		env.produce(topic, 0, "a")
		c := env.consumer(inGroup(manualCommit, kgo.WithLogger(&log))...)
		read(t, c, 1)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge})
		require.Error(t, c.CommitUncommittedOffsets(t.Context()))
		require.Contains(t, log.read(), "offset commit was rejected")
	})
}
