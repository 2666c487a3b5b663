package rckafkago_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

func (f *fixture) hooks() *diffHooks {
	acceptLogins(f.Fake())
	return &diffHooks{network: &diffNetwork{cluster: f.Cluster}}
}

func TestACallbackThatHangsOnceCostsOneTimeout(t *testing.T) {
	t.Parallel()
	for _, callback := range diffCallbacks {
		for _, ownError := range []bool{false, true} {
			t.Run(fmt.Sprint(callback, " ", ownError), func(t *testing.T) {
				withFixture(t, func(t *testing.T, f *fixture) {
					for _, group := range []string{"", "g"} {
						hooks := f.hooks()
						hooks.pending.Store(&diffHang{callback: callback, ownError: ownError})
						r := f.reader(kafka.ReaderConfig{GroupID: group, Dialer: hooks.dialer(time.Second)})
						_, err := r.ReadMessage(f.within(3 * time.Second))
						require.NoError(t, err, "group %q", group)
						require.Nil(t, hooks.pending.Load())
					}
				})
			})
		}
	}
}

func TestTheDialAndTheLoginShareTimeoutAndDeadline(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ timeout, deadline time.Duration }{
		"Timeout": {time.Second, time.Hour}, "Deadline": {time.Hour, time.Second}, "only a Deadline": {0, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				hooks := f.hooks()
				hooks.pending.Store(&diffHang{callback: diffSASLStart})
				began := time.Now()
				dials := make(chan time.Duration, 1000)
				dialer := hooks.dialer(test.timeout)
				dialer.Deadline = began.Add(test.deadline)
				dialer.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
					dials <- time.Since(began)
					time.Sleep(600 * time.Millisecond)
					return hooks.dial(ctx, network, address)
				}
				_, _ = f.reader(kafka.ReaderConfig{Dialer: dialer}).FetchMessage(f.within(2 * time.Second))
				require.GreaterOrEqual(t, len(dials), 2)
				require.Equal(t, []time.Duration{0, time.Second}, []time.Duration{<-dials, <-dials})
			})
		})
	}
}

// readCrowded reads a backlog from brokers that allow a number of connections.
func readCrowded(f *fixture, c *kafkatest.Cluster, group string, maxConns int, log *logLines) (*rckafkago.Reader, *diffNetwork) {
	topic := f.backlog(1, 16e6, 500e3)
	network := &diffNetwork{cluster: c}
	network.crowd(maxConns, 100*time.Millisecond)
	r := f.reader(kafka.ReaderConfig{Topic: topic, GroupID: group, MaxAttempts: 1, Dialer: &kafka.Dialer{DialFunc: network.dial}, ErrorLogger: log})
	for range 16_000 {
		f.handle(r, 0)
	}
	return r, network
}

// The test is not parallel, because readers share the memory for read-ahead.
func TestRefusedOptionalConnectionsAreNoFailure(t *testing.T) {
	kafkatest.Slow(t)
	for _, group := range []string{"", "g"} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			var log logLines
			r, network := readCrowded(newFixture(t, c), c, group, 4, &log)
			require.Positive(t, network.uncrowd(), "refused connections")
			require.Zero(t, r.Stats().Errors)
			require.Empty(t, log.all())
		})
	}
}

// The optional connections could be why an ordinary one is refused.
func TestBriefRefusalBesideOptionalConnectionsIsNoFailure(t *testing.T) {
	kafkatest.Slow(t)
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		r, network := readCrowded(newFixture(t, c), c, "", 0, new(logLines))
		network.fail(diffRefusing, c.Addrs())
		time.AfterFunc(2*time.Second, network.restore)
		_, err := r.ReadLag(t.Context())
		require.NoError(t, err)
	})
}
