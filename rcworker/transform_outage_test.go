package rcworker_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcworker"
)

// losingResponses is a dialer that loses the response to each request for which loses returns true.
func losingResponses(dial testnet.DialFunc, loses func(kmsg.Key) bool) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &lossyConn{Conn: conn, loses: loses}, nil
	})
}

// cutAt interrupts the only broker for d, once it has got the first request of a kind. The response is lost.
func (f *fixture) cutAt(key kmsg.Key, d time.Duration, began *atomic.Bool) kgo.Opt {
	return losingResponses(f.Dial, func(sent kmsg.Key) bool {
		if sent != key || began.Swap(true) {
			return false
		}
		time.AfterFunc(d, f.Interrupt(0, kafkatest.Outage{}))
		return true
	})
}

func TestTransformOutlastsALongOutageUnlessItIsReplaced(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.Produce, kmsg.TxnOffsetCommit} {
		for _, replaced := range []bool{false, true} {
			t.Run(fmt.Sprint(key.Name(), " replaced ", replaced), func(t *testing.T) {
				withOutput(t, 1, func(t *testing.T, f *fixture) {
					const outage = 5 * time.Minute
					f.produce(0, "ab")
					var began atomic.Bool
					m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}, f.cutAt(key, outage, &began))
					f.await("the outage", began.Load)
					time.Sleep(outage - time.Second)
					if replaced {
						successor := f.Producer(t, kafkatest.ProducerConfig{TransactionalID: "enricher"})
						require.ErrorContains(t, m.wait(), "another instance has this kgo.TransactionalID")
						successor.Produce(t, outputTopic, 0, kafkatest.Values("new"))
						successor.Commit(t)
						require.Equal(t, "new", f.output())
						return
					}
					f.awaitCommit(0, 2)
					require.NoError(t, m.stop(), &m.log)
					require.Equal(t, "a0 b1", f.output())
				})
			})
		}
	}
}

func TestStopDuringTheFirstBeginLogsNoFailure(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		loading := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Err: kerr.CoordinatorLoadInProgress, Count: -1})
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))})
		f.await("the first Begin", func() bool { return loading.Hits() > 0 })
		require.NoError(t, m.stop())
		synctest.Wait()
		require.NotContains(t, m.log.String(), "transaction")
	})
}

func TestRecreatedTopicAsksForARestartAndNoSkip(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		cfg := rcworker.Config{Transform: copyAfter(slowAt("", 0))}
		f.produce(0, "a")
		m := f.startTransform(cfg)
		f.awaitCommit(0, 1)
		_, err := f.Admin().DeleteTopic(t.Context(), outputTopic)
		require.NoError(t, err)
		f.createTopic(outputTopic, 1)
		f.produce(0, "b")
		require.ErrorContains(t, m.wait(), "do not skip the record")

		f.startTransform(cfg)
		f.awaitCommit(0, 2)
		require.Equal(t, "b1", f.output())
	})
}

func TestRecreatedDeadLetterTopicAsksForARestartAndNoSkip(t *testing.T) {
	withOutputAndLetters(t, func(t *testing.T, f *fixture) {
		cfg := rcworker.Config{Transform: copyAfter(failAt("x")), Retries: -1, DeadLetterTopic: deadTopic}
		f.produce(0, "x")
		m := f.startTransform(cfg)
		f.awaitCommit(0, 1)
		require.NoError(t, f.Fake().DeleteTopic(deadTopic))
		f.createTopic(deadTopic, 1)
		f.produce(0, "x")
		require.ErrorContains(t, m.wait(), "do not skip the record")

		f.startTransform(cfg)
		f.awaitCommit(0, 2)
		require.Equal(t, []string{"1"}, f.deadOffsets())
	})
}

func TestDeletedOutputTopicAsksForItsCreationFirst(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))})
		require.ErrorContains(t, m.wait(), "do not skip the record: create the topic")
	})
}

// Health takes longer than two such timeouts to report the outage.
func TestTransformWithAShortTimeoutOutlastsSilentBrokers(t *testing.T) {
	withBrokers(t, 3, 1, func(t *testing.T, f *fixture) {
		f.createTopic(outputTopic, 1)
		var began, silent atomic.Bool
		link := testnet.NewLink(f.Dial)
		link.SetRule(func(r testnet.Request) bool {
			if r.Key() == kmsg.Produce && !began.Swap(true) {
				silent.Store(true)
			}
			return silent.Load()
		})
		f.produce(0, "ab")
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}, link.Option(), kgo.TransactionTimeout(2*time.Second))
		f.await("the outage", began.Load)
		time.Sleep(3 * time.Minute)
		silent.Store(false)
		f.awaitCommit(0, 2)
		require.NoError(t, m.stop())
		require.Equal(t, "a0 b1", f.output())
	})
}
