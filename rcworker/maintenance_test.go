package rcworker_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// loginFixture has two brokers that accept any login, unless a test has them reject it as Kafka does.
type loginFixture struct {
	*fixture
	rejections [2]atomic.Int64 // how many more each broker sends
	tokenDown  atomic.Bool
}

const always = 1 << 30

func withLogins(t *testing.T, test func(*testing.T, *loginFixture)) {
	withBrokers(t, 2, 2, func(t *testing.T, base *fixture) {
		f := &loginFixture{fixture: base}
		f.createTopic(outputTopic, 1)
		for p := range int32(2) {
			require.NoError(t, f.Fake().MoveTopicPartition(topic, p, p))
		}
		f.Fake().ControlKey(kmsg.SASLHandshake.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().KeepControl()
			return req.ResponseKind(), nil, true
		})
		f.Fake().ControlKey(kmsg.SASLAuthenticate.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().KeepControl()
			resp := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
			if f.rejections[f.Fake().CurrentNode()].Add(-1) >= 0 {
				resp.ErrorCode = kerr.SaslAuthenticationFailed.Code
				resp.ErrorMessage = new("invalid credentials")
			}
			return resp, nil, true
		})
		test(t, f)
	})
}

func (f *loginFixture) login() kgo.Opt {
	return kgo.SASL(plain.Plain(func(context.Context) (plain.Auth, error) {
		if f.tokenDown.Load() {
			return plain.Auth{}, errors.New("the token endpoint has responded with status 503")
		}
		return plain.Auth{User: "billing", Pass: "secret"}, nil
	}))
}

// reject cuts the connections of brokers, which then reject n logins, or all until end.
func (f *loginFixture) reject(n int64, nodes ...int32) (end func()) {
	for _, node := range nodes {
		f.rejections[node].Store(n)
		f.Interrupt(node, kafkatest.Outage{})()
	}
	return func() {
		for _, node := range nodes {
			f.rejections[node].Store(0)
		}
	}
}

// copyingServices each write a record to outputTopic for each input.
var copyingServices = map[string]func(*loginFixture) *member{
	"dead letters": func(f *loginFixture) *member {
		giveUp := func(context.Context, *kgo.Record) error { return rcworker.Permanent(errHandler) }
		return f.start(rcworker.Config{Handle: giveUp, Retries: -1, DeadLetterTopic: outputTopic}, f.login(), kgo.SessionTimeout(45*time.Second))
	},
	"transform": func(f *loginFixture) *member {
		return f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}, f.login(), kgo.SessionTimeout(45*time.Second))
	},
	"transform on Kafka 3.9": func(f *loginFixture) *member {
		return f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}, f.login(), kgo.SessionTimeout(45*time.Second), kgo.MaxVersions(kversion.V3_9_0()))
	},
}

func TestRunOutlastsRejectedLogins(t *testing.T) {
	kafkatest.Slow(t)
	events := map[string]func(*loginFixture) (end func()){
		"one login":  func(f *loginFixture) func() { return f.reject(1, 0, 1) },
		"all logins": func(f *loginFixture) func() { return f.reject(always, 0, 1) },
		"broker 0":   func(f *loginFixture) func() { return f.reject(always, 0) },
		"broker 1":   func(f *loginFixture) func() { return f.reject(always, 1) },
		"certificate": func(f *loginFixture) func() {
			outage := kafkatest.Outage{Dial: &tls.CertificateVerificationError{Err: errors.New("unknown authority")}}
			end0, end1 := f.Interrupt(0, outage), f.Interrupt(1, outage)
			return func() { end0(); end1() }
		},
		"token endpoint": func(f *loginFixture) func() {
			f.tokenDown.Store(true)
			f.reject(0, 0, 1)
			return func() { f.tokenDown.Store(false) }
		},
	}
	for service, start := range copyingServices {
		for event, begin := range events {
			// The delays put the event at each request of a transaction, and before the first write.
			for _, delay := range kafkatest.ByTier([]int{3}, []int{0, 3, 7}, []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 14, 16}) {
				t.Run(fmt.Sprint(service, ", ", event, " after ", delay, " ms"), func(t *testing.T) {
					withLogins(t, func(t *testing.T, f *loginFixture) {
						m := start(f)
						f.await("the start", func() bool { return m.Health().Ready })
						first := int64(min(delay, 1))
						if first > 0 {
							f.produce(0, "a")
							f.awaitCommit(0, 1)
						}
						f.produce(0, "b")
						time.Sleep(time.Duration(delay) * time.Millisecond)
						end := begin(f)
						f.produce(0, "c")
						f.produce(1, "d")
						time.Sleep(30 * time.Second)
						end()

						f.awaitCommit(0, first+2)
						f.awaitCommit(1, 1)
						require.NoError(t, m.stop(), &m.log)
						if strings.HasPrefix(service, "transform") {
							want := []string{"a0", fmt.Sprint("b", first), fmt.Sprint("c", first+1), "d0"}[1-first:]
							require.Equal(t, want, slices.Sorted(strings.FieldsSeq(f.output())))
						}
					})
				})
			}
		}
	}
}

func TestRejectedLoginsThatLastStopRun(t *testing.T) {
	for service, start := range copyingServices {
		for _, nodes := range [][]int32{{0, 1}, {0}, {1}} {
			t.Run(fmt.Sprint(service, nodes), func(t *testing.T) {
				withLogins(t, func(t *testing.T, f *loginFixture) {
					m := start(f)
					f.produce(0, "a")
					f.awaitCommit(0, 1)
					f.reject(always, nodes...)
					began := time.Now()
					f.produce(0, "b")
					f.produce(1, "c")
					err := m.wait()
					require.ErrorContains(t, err, kerr.SaslAuthenticationFailed.Message)
					limit := time.Minute
					if errors.Is(err, rcconsumer.ErrTransactionOutcomeUnknown) { // EndTxn was in flight
						limit = 40 * time.Second // kgo's default TransactionTimeout
					} else {
						require.ErrorIs(t, err, kerr.SaslAuthenticationFailed)
					}
					require.WithinRange(t, time.Now(), began.Add(limit), began.Add(2*time.Minute))
					require.Contains(t, m.log.String(), string(rcconsumer.CauseAuthentication))
				})
			})
		}
		t.Run(service+" at the start", func(t *testing.T) {
			withLogins(t, func(t *testing.T, f *loginFixture) {
				f.reject(always, 0, 1)
				began := time.Now()
				require.ErrorIs(t, start(f).wait(), kerr.SaslAuthenticationFailed)
				require.Less(t, time.Since(began), 5*time.Second)
			})
		})
	}
}

// A broker that restarts may reject logins until it has loaded the credentials.
func TestOutageDoesNotUseUpTheGraceOfRejectedLogins(t *testing.T) {
	kafkatest.Slow(t)
	for _, away := range []time.Duration{50 * time.Second, 80 * time.Second, 5 * time.Minute} {
		for _, rejects := range []time.Duration{6 * time.Second, 40 * time.Second, time.Hour} {
			t.Run(fmt.Sprint("away for ", away, ", rejects for ", rejects), func(t *testing.T) {
				withLogins(t, func(t *testing.T, f *loginFixture) {
					leader := 1 - f.Fake().CoordinatorFor(group)
					input := 1 - leader // the partition on the other broker
					require.NoError(t, f.Fake().MoveTopicPartition(outputTopic, 0, leader))
					m := copyingServices["dead letters"](f)
					f.produce(input, "a")
					f.awaitCommit(input, 1)

					back := f.Interrupt(leader, kafkatest.Outage{Dial: &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}})
					f.produce(input, "b")
					time.Sleep(away)
					f.rejections[leader].Store(always)
					back()
					if began := time.Now(); rejects == time.Hour {
						require.ErrorContains(t, m.wait(), kerr.SaslAuthenticationFailed.Message)
						require.WithinRange(t, time.Now(), began.Add(time.Minute), began.Add(2*time.Minute))
						return
					}
					time.Sleep(rejects)
					f.rejections[leader].Store(0)
					f.awaitCommit(input, 2)
					require.NoError(t, m.stop(), &m.log)
				})
			})
		}
	}
}

// The other connections are older than the revocation, so polls and commits go on.
func TestRejectedLoginOfTheProduceConnectionStopsRun(t *testing.T) {
	withLogins(t, func(t *testing.T, f *loginFixture) {
		f.produce(0, "a")
		f.produce(1, "a")
		m := f.start(rcworker.Config{Retries: -1, DeadLetterTopic: outputTopic, Handle: func(_ context.Context, r *kgo.Record) error {
			if r.Offset > 0 {
				return rcworker.Permanent(errHandler)
			}
			return nil
		}}, f.login(), kgo.ConnIdleTimeout(15*time.Minute))
		f.awaitCommit(0, 1)
		f.awaitCommit(1, 1)
		time.Sleep(time.Minute) // for the remaining connections
		for node := range f.rejections {
			f.rejections[node].Store(always)
		}
		began := time.Now()
		f.produce(0, "b")
		err := m.wait()
		require.ErrorContains(t, err, "writing to "+outputTopic)
		require.ErrorContains(t, err, kerr.SaslAuthenticationFailed.Message)
		require.WithinRange(t, time.Now(), began.Add(time.Minute), began.Add(2*time.Minute))
		require.EqualValues(t, 1, f.committed(0))
	})
}

func TestLastCommitOutlastsRejectedLogins(t *testing.T) {
	withLogins(t, func(t *testing.T, f *loginFixture) {
		f.produce(0, "abc")
		m := f.start(rcworker.Config{Handle: new(journal).handle}, f.login(), kgo.AutoCommitInterval(time.Hour))
		f.await("the records", func() bool { return m.Stats().Handled == 3 })
		time.AfterFunc(2*time.Second, f.reject(always, 0, 1))
		require.NoError(t, m.stop())
		require.EqualValues(t, 3, f.committed(0))
	})
}

// connTypes is a hook that records whether all connections are those of the application's dialer.
type connTypes struct{ connects, foreign atomic.Int64 }

type dialedConn struct{ net.Conn }

func (h *connTypes) OnBrokerConnect(m kgo.BrokerMetadata, _ time.Duration, conn net.Conn, _ error) {
	h.connects.Add(1)
	h.OnBrokerDisconnect(m, conn)
}

func (h *connTypes) OnBrokerDisconnect(_ kgo.BrokerMetadata, conn net.Conn) {
	if _, ok := conn.(dialedConn); conn != nil && !ok {
		h.foreign.Add(1)
	}
}

func TestHooksOfATransformGetTheDialersConnections(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		var hook connTypes
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}, kgo.WithHooks(&hook),
			kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := f.Dial(ctx, network, address)
				return dialedConn{conn}, err
			}))
		f.awaitCommit(0, 1)
		require.NoError(t, m.stop())
		require.Positive(t, hook.connects.Load())
		require.Zero(t, hook.foreign.Load())
	})
}
