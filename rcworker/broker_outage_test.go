package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// outageCluster has one partition, and a group whose coordinator stays up.
type outageCluster struct {
	*kafkatest.Cluster
	t            *testing.T
	up, down     int32        // the coordinator, and the broker that has the outage
	handled      atomic.Int64 // records, by all workers
	lookupFailed atomic.Bool
}

// proxyOutages are those that kgo takes for a wrong setting, at a start or after a minute.
var proxyOutages = []kafkatest.Outage{{}, {Dial: errors.New("502 Bad Gateway")}}

const outageTopic, outageGroup = "invoices", "accounting"

func (c *outageCluster) OnFetchError(_ string, partition int32, err error) {
	if partition == 0 && errors.As(err, new(*kgo.ErrFirstReadEOF)) {
		c.lookupFailed.Store(true)
	}
}

// run starts a worker. stop returns the result of Run.
func (c *outageCluster) run() (stop func() error) {
	cfg := rcworker.Config{Handle: func(context.Context, *kgo.Record) error {
		c.handled.Add(1)
		return nil
	}}
	w, err := rcworker.New(cfg, append(c.Options(), kgo.ConsumerGroup(outageGroup), kgo.ConsumeTopics(outageTopic), rcconsumer.WithHooks(c))...)
	require.NoError(c.t, err)
	ctx, cancel := context.WithCancel(c.t.Context())
	result := make(chan error, 1)
	go func() { result <- w.Run(ctx) }()
	return func() error {
		cancel()
		return <-result
	}
}

func (c *outageCluster) moveLeader(node int32) {
	require.NoError(c.t, c.Fake().MoveTopicPartition(outageTopic, 0, node))
}

func (c *outageCluster) awaitHandled(n int64) {
	kafkatest.Wait(c.t, fmt.Sprint(n, " handled records"), func(context.Context) (string, bool) {
		return fmt.Sprint(c.handled.Load()), c.handled.Load() == n
	})
}

// interrupt has a proxy accept and close the connections of a broker. end waits until that has
// failed a lookup, and lasted for another 3 s.
func (c *outageCluster) interrupt() (end func()) {
	restore := c.Interrupt(c.down, kafkatest.Outage{})
	return func() {
		kafkatest.Wait(c.t, "a lookup to fail", func(context.Context) (string, bool) { return "", c.lookupFailed.Load() })
		time.AfterFunc(3*time.Second, restore)
	}
}

func TestRunOutlastsABrokerBehindAClosingProxy(t *testing.T) {
	t.Parallel()
	for name, scenario := range map[string]func(*outageCluster) (stop func() error){
		"start": func(c *outageCluster) func() error {
			c.moveLeader(c.down)
			defer c.interrupt()()
			return c.run()
		},
		"rebalance": func(c *outageCluster) func() error {
			c.moveLeader(c.down)
			stopFirst := c.run()
			c.awaitHandled(1)
			defer c.interrupt()()
			stop := c.run()
			require.NoError(c.t, stopFirst())
			return stop
		},
		"leader change": func(c *outageCluster) func() error {
			c.moveLeader(c.up)
			stop := c.run()
			c.awaitHandled(1)
			defer c.interrupt()()
			c.moveLeader(c.down)
			return stop
		},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 2, Fake: []kfake.Opt{kfake.SeedTopics(1, outageTopic)}}, func(t *testing.T, cluster *kafkatest.Cluster) {
				coordinator := cluster.Fake().CoordinatorFor(outageGroup)
				c := &outageCluster{Cluster: cluster, t: t, up: coordinator, down: 1 - coordinator}
				c.Produce(t, outageTopic, 0, kafkatest.Values("before"))
				stop := scenario(c)
				defer func() { require.NoError(t, stop()) }()
				c.Produce(t, outageTopic, 0, kafkatest.Values("after"))
				c.awaitHandled(2)
			})
		})
	}
}

// The first record that needs the producer fails during the outage.
func TestRunOutlastsALongOutageBehindAProxy(t *testing.T) {
	kafkatest.Slow(t)
	slowFailure := func(ctx context.Context, r *kgo.Record) error {
		return errors.Join(work(ctx, time.Second), failAt("x")(ctx, r))
	}
	for name, cfg := range map[string]rcworker.Config{
		"dead letters": {Handle: slowFailure, Retries: -1, DeadLetterTopic: outputTopic},
		"transform":    {Transform: copyAfter(slowAt("x", time.Second))},
	} {
		for i, outage := range proxyOutages {
			for _, atStart := range []bool{false, true} {
				t.Run(fmt.Sprint(name, " ", i, " at the start ", atStart), func(t *testing.T) {
					withOutput(t, 1, func(t *testing.T, f *fixture) {
						f.produce(0, "x")
						opts := []kgo.Opt{kgo.SessionTimeout(5 * time.Minute), kgo.ServerSideBalancer()}
						if cfg.Transform != nil {
							opts = append(opts, kgo.TransactionalID("enricher"), kgo.TransactionTimeout(time.Minute))
						}
						m := f.start(cfg, opts...)
						if !atStart {
							f.await("the call", func() bool { return m.Stats().Running > 0 })
						}
						end := f.Interrupt(0, outage)
						time.Sleep(100 * time.Second)
						require.Regexp(t, "cluster unreachable: (dial failed|.*closed)", strings.Join(m.Health().Reasons, "\n"))
						end()
						f.awaitCommit(0, 1)
						require.NoError(t, m.stop(), &m.log)
						require.NotEmpty(t, f.output())
					})
				})
			}
		}
	}
}
