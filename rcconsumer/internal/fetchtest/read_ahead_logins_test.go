package fetchtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// This file tests the connections and logins that read-ahead takes from other clients.

var (
	saslCluster = []kfake.Opt{kfake.EnableSASL(), kfake.Superuser("PLAIN", "user", "password")}
	saslAuth    = plain.Auth{User: "user", Pass: "password"}
	saslLogin   = kgo.SASL(saslAuth.AsMechanism())
)

// aheadLog is a kgo.Logger that keeps the messages about read-ahead at the default level.
type aheadLog struct{ rctest.EventLog }

func (*aheadLog) Level() kgo.LogLevel { return kgo.LogLevelInfo }

func (l *aheadLog) Log(_ kgo.LogLevel, msg string, keyvals ...any) {
	if strings.HasPrefix(msg, "read-ahead") {
		l.Logf("%s: %v", msg, keyvals)
	}
}

// openOrdinaryConnections waits for the Fetch connection to broker 0, and opens the one for other
// requests.
func openOrdinaryConnections(t *testing.T, c *rcconsumer.Consumer) {
	t.Helper()
	rctest.Eventually(t, "the first response", func() bool { return c.BufferedFetchBytes() > 0 })
	_, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c.Kgo().Broker(0))
	require.NoError(t, err)
}

// drain polls in the background until the test ends, and counts the records and errors.
type drain struct{ records, errors atomic.Int64 }

func (d *drain) start(t *testing.T, c rctest.DirectClient) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		for fs := c.PollRecords(t.Context(), 0); t.Context().Err() == nil && !fs.IsClientClosed(); fs = c.PollRecords(t.Context(), 0) {
			d.records.Add(int64(fs.NumRecords()))
			d.errors.Add(int64(len(fs.Errors())))
		}
	})
}

func TestReadAheadKeepsItsConnectionsBetweenBursts(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const bursts, records, interval = 10, 252, 4 * time.Second // 24 MiB each
		stubBacklog(env, 1, bursts*records)
		env.UpdateOffsets(func() { env.Stubs[0].LSO = 0 })
		b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), saslLogin)
		var took time.Duration
		for i := range bursts {
			env.UpdateOffsets(func() { env.Stubs[0].LSO += records })
			took, _ = b.ReadTo((i + 1) * records)
			rctest.RequireEmptyPoll(t, c, interval-took)
		}
		require.LessOrEqual(t, b.Link.Traffic().Dials, 22, "the connections of the first burst are not kept")
		require.Less(t, took, time.Second, "one connection needs 3.6 s")

		rctest.RequireEmptyPoll(t, c, rctest.AheadIdleTime)
		require.LessOrEqual(t, b.ExtraConnections(), 0)
	}, saslCluster...)
}

// At max.connections, they would keep out a client that the consumer cannot see.
func TestReadAheadClosesItsConnectionsAfterASingleBacklog(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const records = 400
		stubBacklog(env, 1, 2*records)
		env.UpdateOffsets(func() { env.Stubs[0].LSO = 0 })
		b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond))
		for range 2 { // the second is too late to be part of a series
			env.UpdateOffsets(func() { env.Stubs[0].LSO += records })
			b.ReadTo(b.Total + records)
			require.Positive(t, b.ExtraConnections())
			rctest.RequireEmptyPoll(t, c, 2*time.Second)
			require.LessOrEqual(t, b.ExtraConnections(), 0)
			rctest.RequireEmptyPoll(t, c, rctest.AheadIdleTime)
		}
	})
}

func TestFallbackToAnotherSASLMechanismIsNoFailure(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.ControlKey(int16(kmsg.SASLHandshake), func(req kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			resp := req.ResponseKind().(*kmsg.SASLHandshakeResponse)
			resp.ErrorCode = kerr.UnsupportedSaslMechanism.Code
			resp.SupportedMechanisms = []string{"PLAIN"}
			return resp, nil, req.(*kmsg.SASLHandshakeRequest).Mechanism != "PLAIN"
		})
		rctest.NewBulkBroker(env, 10_000)
		var log aheadLog
		unoffered := scram.Auth{User: saslAuth.User, Pass: saslAuth.Pass}.AsSha256Mechanism()
		b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), kgo.SASL(unoffered, saslAuth.AsMechanism()), kgo.WithLogger(&log))
		b.ReadTo(5000)
		require.GreaterOrEqual(t, b.ExtraConnections(), 2)
		require.Empty(t, log.Lines())
		require.Empty(t, c.Health().Reasons)
	}, saslCluster...)
}

func TestConsumerThatStopsPollingStopsLoggingIn(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.NewBulkBroker(env, 10_000)
		b, _ := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), saslLogin)
		b.ReadTo(2000)
		dials := b.Link.Traffic().Dials
		require.Greater(t, dials, rctest.OrdinaryConnections)
		env.Sleep(10 * time.Second)
		require.LessOrEqual(t, b.Link.Traffic().Dials, dials+2)
	}, saslCluster...)
}

func TestQuickLoginsFollowEachOtherSooner(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.NewBulkBroker(env, 1024)
		b, c := rctest.NewBacklog(env, rctest.TCP(4*time.Millisecond))
		new(drain).start(t, c)
		env.Sleep(450 * time.Millisecond)
		require.Equal(t, 4, b.ExtraConnections())
	})
}

func TestConsumersOfAProcessShareARateOfLogins(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	for name, test := range map[string]struct {
		cluster  []kfake.Opt
		login    kgo.Opt
		interval time.Duration
	}{
		"SASL":    {saslCluster, saslLogin, time.Second},
		"no SASL": {nil, kgo.WithHooks(), 250 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				const consumers = 3
				rctest.NewBulkBroker(env, 1024)
				link := env.NewLink()
				link.SetShape(rctest.TCP(100 * time.Millisecond))
				var log rctest.DialLog
				process := rctest.SeparateProcess()
				var all []*rcconsumer.Consumer
				for range consumers {
					c := env.Consumer(process, rctest.StartAt(0), log.Option(link), test.login)
					openOrdinaryConnections(t, c)
					all = append(all, c)
				}
				for _, c := range all {
					new(drain).start(t, c)
				}
				env.Sleep(10 * time.Second)
				dials := log.All()
				require.Greater(t, len(dials), consumers*rctest.OrdinaryConnections+6)
				for i := consumers * rctest.OrdinaryConnections; i < len(dials); i++ {
					require.GreaterOrEqual(t, dials[i].Sub(dials[i-1]), test.interval)
				}
			}, test.cluster...)
		})
	}
}

// limitLogins makes the brokers refuse more than n SASL logins in a second, and returns the number
// of refusals.
func limitLogins(env *rctest.Env, n int) *atomic.Int64 {
	var (
		accepted []time.Time
		refused  atomic.Int64
	)
	env.ControlKey(kmsg.SASLAuthenticate.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		accepted = slices.DeleteFunc(accepted, func(at time.Time) bool { return time.Since(at) >= time.Second })
		if len(accepted) < n {
			accepted = append(accepted, time.Now())
			return nil, nil, false
		}
		refused.Add(1)
		resp := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		resp.ErrorCode = kerr.SaslAuthenticationFailed.Code
		return resp, nil, true
	})
	return &refused
}

func TestReadAheadStaysWithinALimitOnLogins(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		const consumers = 5
		rctest.NewBulkBroker(env, 1024)
		refused := limitLogins(env, 4)
		link := env.NewLink()
		link.SetShape(rctest.TCP(100 * time.Millisecond))
		process := rctest.SeparateProcess()
		var all [consumers]drain
		for i := range all {
			all[i].start(t, env.Consumer(process, rctest.StartAt(0), link.Option(), saslLogin))
		}
		rctest.Eventually(t, "records for all consumers", func() bool {
			for i := range all {
				if all[i].records.Load() == 0 {
					return false
				}
			}
			return true
		})
		env.Sleep(time.Second)
		atStart, open := refused.Load(), link.Traffic().Open

		for range 50 { // another client logs in three times a second
			cl := env.KgoClient(saslLogin)
			require.NoError(t, cl.Ping(t.Context()))
			cl.Close()
			env.Sleep(time.Second/3 + time.Millisecond)
		}
		require.Equal(t, atStart, refused.Load())
		require.Greater(t, link.Traffic().MaxOpen, open, "read-ahead has begun")
	}, saslCluster...)
}

func TestLimitOnLoginsCostsAboutAsManyErrorsAsWithKgo(t *testing.T) {
	kgotest.SkipUnlessTested(t)
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	const members, records = 5, 200
	for name, subscribe := range map[string]func(partition int32) []kgo.Opt{
		"a group": func(int32) []kgo.Opt {
			return []kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics(rctest.Topic), kgo.DisableAutoCommit()}
		},
		"direct consumers": func(partition int32) []kgo.Opt {
			return []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {partition: kgo.NewOffset().AtStart()}})}
		},
	} {
		t.Run(name, func(t *testing.T) {
			run := func(connect func(*rctest.Env, ...kgo.Opt) rctest.DirectClient) (errors, refusals int64) {
				rctest.WithSerialEnv(t, 1, members, func(t *testing.T, env *rctest.Env) {
					stubBacklog(env, members, records)
					refused := limitLogins(env, 4)
					link := env.NewLink()
					link.SetShape(rctest.TCP(20 * time.Millisecond))
					var d drain
					for i := range int32(members) {
						d.start(t, connect(env, append(subscribe(i), link.Option(), saslLogin, kgo.MetadataMinAge(5*time.Second))...))
					}
					rctest.Eventually(t, "the end of the backlog", func() bool { return d.records.Load() >= members*records })
					errors = d.errors.Load()
					refusals = refused.Load()
				}, saslCluster...)
				return errors, refusals
			}
			kgoErrors, kgoRefusals := run(func(env *rctest.Env, opts ...kgo.Opt) rctest.DirectClient { return env.KgoClient(opts...) })
			errors, refusals := run(func(env *rctest.Env, opts ...kgo.Opt) rctest.DirectClient { return env.Consumer(opts...) })
			t.Logf("%d poll errors and %d refused logins; kgo has %d and %d", errors, refusals, kgoErrors, kgoRefusals)
			// The counts depend on the order in which the members meet the limit.
			require.LessOrEqual(t, errors, kgoErrors+members)
			require.LessOrEqual(t, refusals, kgoRefusals+kgoRefusals/2)
		})
	}
}

// limitedListener is a dialer for brokers that allow a number of connections.
type limitedListener struct {
	link  *testnet.Link
	limit atomic.Int32
	// refuses selects the behaviour of max.connections.per.ip. Otherwise it is that of
	// max.connections: a dial waits in turn, like the TLS handshake with a broker that has stopped
	// accepting.
	refuses bool
	turn    chan struct{}
}

func newLimitedListener(env *rctest.Env, limit int32, refuses bool) *limitedListener {
	l := &limitedListener{link: env.NewLink(), refuses: refuses, turn: make(chan struct{}, 1)}
	l.link.SetShape(rctest.TCP(100 * time.Millisecond))
	l.limit.Store(limit)
	return l
}

func (l *limitedListener) dial(ctx context.Context, network, address string) (net.Conn, error) {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for l.link.Traffic().Open >= int(l.limit.Load()) {
		if l.refuses {
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return l.link.Dial(ctx, network, address)
}

func TestReadAheadGivesWayToOtherConnections(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	type setup struct {
		env      *rctest.Env
		consumer *rcconsumer.Consumer
		process  kgo.Opt
		dialer   kgo.Opt
	}
	produce := func(s setup, cl *kgo.Client) error {
		return cl.ProduceSync(s.env.T.Context(), &kgo.Record{Topic: rctest.Topic}).FirstErr()
	}
	for name, test := range map[string]struct {
		connect func(setup) error
		limit   time.Duration
	}{
		"the consumer produces": {func(s setup) error { return produce(s, s.consumer.Kgo()) }, 2 * time.Second},
		"another consumer produces": {func(s setup) error {
			return produce(s, s.env.Consumer(s.process, s.dialer).Kgo())
		}, 2 * time.Second},
		"a session produces": {func(s setup) error {
			session, err := rcconsumer.NewGroupTransactSession(append(s.env.Options(), s.process, s.dialer, kgo.ConsumerGroup("g"), kgo.TransactionalID("id"))...)
			require.NoError(s.env.T, err)
			defer session.Close()
			return session.Client().Kgo().Ping(s.env.T.Context())
		}, 2 * time.Second},
		"another process produces": {func(s setup) error { return produce(s, s.env.KgoClient(s.dialer)) }, 22 * time.Second},
	} {
		for _, refuses := range []bool{false, true} {
			for _, room := range []int32{7, 11} {
				if refuses && test.limit > 2*time.Second {
					continue // a refusal of another process leaves no sign
				}
				t.Run(fmt.Sprintf("%s/refuses=%t/room=%d", name, refuses, room), func(t *testing.T) {
					rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
						rctest.NewBulkBroker(env, 1024)
						listener := newLimitedListener(env, room, refuses)
						s := setup{env: env, process: rctest.SeparateProcess(), dialer: kgo.Dialer(listener.dial)}
						var (
							log aheadLog
							d   drain
						)
						s.consumer = env.Consumer(s.process, s.dialer, rctest.StartAt(0), kgo.WithLogger(&log))
						openOrdinaryConnections(t, s.consumer)
						d.start(t, s.consumer)
						rctest.Eventually(t, "a full listener", func() bool { return listener.link.Traffic().MaxOpen == int(room) })

						began := time.Now()
						err := test.connect(s)
						for refuses && errors.Is(err, syscall.ECONNREFUSED) && time.Since(began) < test.limit { // Ping does not retry
							env.Sleep(250 * time.Millisecond)
							err = test.connect(s)
						}
						require.NoError(t, err)
						require.Less(t, time.Since(began), test.limit)
						require.Zero(t, d.errors.Load())
						require.Len(t, log.Lines(), 1)
						require.Contains(t, log.Lines()[0], "a connection failed or was slow to open")
					})
				})
			}
		}
	}
}

func TestDeadBrokerDoesNotStopTheReadAheadFromAnother(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 1, 1000)
		env.Stub(1)
		link := env.NewLink()
		link.SetShape(rctest.TCP(100 * time.Millisecond))
		c := env.Consumer(rctest.SeparateProcess(), kgo.ConsumeTopics(rctest.Topic), link.Option())
		b := &rctest.Backlog{DirectClient: c, T: t, Link: link}
		b.ReadTo(100)
		link.Disconnect(env.ListenAddrs()[1])
		b.ReadTo(600)
		took, _ := b.ReadTo(b.Total + 300)
		require.Greater(t, 30/took.Seconds(), 2*1.4, "MB/s; one connection carries 1.4")
	})
}

func TestExtraConnectionsGetTheContext(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		type key struct{}
		stubBacklog(env, 1, 200)
		login := plain.Plain(func(ctx context.Context) (plain.Auth, error) {
			auth, _ := ctx.Value(key{}).(plain.Auth)
			return auth, nil
		})
		b, _ := rctest.NewBacklog(env, rctest.TCP(100*time.Millisecond), kgo.SASL(login), kgo.WithContext(context.WithValue(t.Context(), key{}, saslAuth)))
		took, _ := b.ReadTo(200)
		require.Less(t, took, 10*time.Second, "one connection needs 15 s")
	}, saslCluster...)
}

func TestFailingExtraLoginsAreRareAndLoggedOnce(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.NewBulkBroker(env, 1024)
		var (
			expired  atomic.Bool
			failures atomic.Int32
			log      aheadLog
			d        drain
		)
		login := plain.Plain(func(context.Context) (plain.Auth, error) {
			if expired.Load() {
				failures.Add(1)
				return plain.Auth{}, errors.New("the token has expired")
			}
			return saslAuth, nil
		})
		_, c := rctest.NewBacklog(env, rctest.TCP(200*time.Millisecond), kgo.SASL(login), kgo.WithLogger(&log))
		openOrdinaryConnections(t, c)
		expired.Store(true)
		d.start(t, c)
		env.Sleep(time.Minute)
		require.InDelta(t, 3, failures.Load(), 1)
		require.Zero(t, d.errors.Load())
		require.Len(t, log.Lines(), 1)
		require.Contains(t, log.Lines()[0], "the token has expired")
	}, saslCluster...)
}

func TestReadAheadAdaptsToSlowerLogins(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.NewBulkBroker(env, 1024)
		var delay atomic.Int64
		login := plain.Plain(func(ctx context.Context) (plain.Auth, error) {
			select {
			case <-time.After(time.Duration(delay.Load())):
			case <-ctx.Done():
			}
			return saslAuth, ctx.Err()
		})
		b, c := rctest.NewBacklog(env, rctest.TCP(100*time.Millisecond), kgo.SASL(login))
		openOrdinaryConnections(t, c)
		delay.Store(int64(time.Second))
		b.ReadTo(250_000)
		took, _ := b.ReadTo(b.Total + 20_000)
		require.Less(t, took, 4*time.Second, "one connection needs 17 s")
	}, saslCluster...)
}
