//go:build unix

package rcworker_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// instance is a transform whose outage begins at a Produce request. One that began at an EndTxn would rightly stop it.
type instance struct {
	link       *testnet.Link
	armed, cut atomic.Bool
	cancel     context.CancelFunc
	result     chan error
}

func (m *mailing) startInstance(name string) *instance {
	ctx, cancel := context.WithCancel(m.t.Context())
	in := &instance{link: testnet.NewLink(m.Dial), cancel: cancel, result: make(chan error, 1)}
	dialer := losingResponses(in.link.Dial, func(sent kmsg.Key) bool {
		if sent != kmsg.Produce || !in.armed.Load() || in.cut.Swap(true) {
			return false
		}
		in.link.Disconnect()
		return true
	})
	w, err := rcworker.New(rcworker.Config{Transform: transformTo(m.Output), Concurrency: 2}, append(slices.Clone(protocols[m.Protocol]),
		kgo.SeedBrokers(m.Brokers...), kgo.ConsumeTopics(m.Topic), kgo.ConsumerGroup(m.Topic), kgo.TransactionalID(m.Topic+name), dialer,
		rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&m.log, &slog.HandlerOptions{Level: slog.LevelError}))))...)
	require.NoError(m.t, err)
	go func() { in.result <- w.Run(ctx) }()
	m.t.Cleanup(w.Consumer().Close)
	return in
}

func (in *instance) stop() error {
	in.cancel()
	return <-in.result
}

func TestRealTransformOutlastsAnOutageOfAllBrokers(t *testing.T) {
	const outage = 3 * time.Minute
	withMailing(t, 3, 60_000, 45*time.Second, func(t *testing.T, m *mailing) {
		survivor, stopped, replaced := m.startInstance("a"), m.startInstance("b"), m.startInstance("c")
		all := []*instance{survivor, stopped, replaced}
		m.awaitOutput(len(all))
		for _, in := range all {
			in.armed.Store(true)
		}
		kafkatest.Wait(t, "an output of each instance", func(context.Context) (string, bool) {
			return "", !slices.ContainsFunc(all, func(in *instance) bool { return !in.cut.Load() })
		})
		for _, node := range m.Local().Nodes() {
			require.NoError(t, node.Kill())
		}
		over := time.After(outage)
		for _, in := range all {
			in.link.Restore()
		}

		successor := m.startInstance("c")
		began := time.Now()
		require.Error(t, stopped.stop(), "its last outputs are not committed")
		t.Log("the stop in the outage took", time.Since(began))
		require.Less(t, time.Since(began), 30*time.Second)

		<-over
		var starting sync.WaitGroup
		for _, node := range m.Local().Nodes() {
			starting.Go(func() { assert.NoError(t, node.Start(t.Context())) })
		}
		starting.Wait()
		kafkatest.WaitWithTimeout(t, 10*time.Minute, "the commits", func(ctx context.Context) (string, bool) {
			_, sum := m.commits(ctx)
			return "", sum == len(m.inputs) || len(survivor.result)+len(successor.result) > 0
		})
		require.NoError(t, survivor.stop())
		require.NoError(t, successor.stop())
		require.ErrorContains(t, replaced.stop(), "another instance has this kgo.TransactionalID")
		m.requireEachOutputOnce(m.inputs)
	})
}
