package rcworker_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

const outputTopic = "enriched"

type transform = func(context.Context, *kgo.Record) ([]*kgo.Record, error)

// copyAfter returns a transform that calls first, and yields the input's key and offset.
func copyAfter(first func(context.Context, *kgo.Record) error) transform {
	return func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		return []*kgo.Record{{Topic: outputTopic, Value: fmt.Appendf(nil, "%s%d", r.Key, r.Offset)}}, first(ctx, r)
	}
}

func withOutput(t *testing.T, partitions int32, test func(*testing.T, *fixture)) {
	t.Helper()
	withFixture(t, partitions, func(t *testing.T, f *fixture) {
		f.createTopic(outputTopic, 1)
		test(t, f)
	})
}

func (f *fixture) startTransform(cfg rcworker.Config, opts ...kgo.Opt) *member {
	return f.start(cfg, slices.Concat([]kgo.Opt{kgo.TransactionalID("enricher")}, opts)...)
}

func (f *fixture) output() string {
	var values []string
	for _, r := range readAll(f.t, f.Cluster, outputTopic) {
		values = append(values, string(r.Value))
	}
	return strings.Join(values, " ")
}

func (f *fixture) requireNoOpenTransaction() {
	f.t.Helper()
	hw, err := f.HW(f.t.Context(), outputTopic, 0)
	require.NoError(f.t, err)
	lso, err := f.LSO(f.t.Context(), outputTopic, 0)
	require.NoError(f.t, err)
	require.Equal(f.t, hw, lso)
}

func TestSlowTransformDelaysOnlyItsPartition(t *testing.T) {
	withOutput(t, 2, func(t *testing.T, f *fixture) {
		f.produce(0, "asb")
		m := f.startTransform(rcworker.Config{Concurrency: 4, Order: rcworker.Unordered, Transform: copyAfter(slowAt("s", 55*time.Second))})
		f.awaitCommit(0, 1)
		f.produce(1, "c")
		time.Sleep(45 * time.Second)
		f.requireNoOpenTransaction()
		require.Equal(t, "a0 c0", f.output())
		require.Equal(t, rcworker.Limit{Records: 1, Bytes: 6 + 162}, m.Stats().Unfinished, "the input s and the output b")
		f.awaitCommit(0, 3)
		require.Equal(t, "a0 c0 s1 b2", f.output())
		require.NoError(t, m.stop())
		require.Equal(t, rcworker.Stats{Handled: 4}, m.recordStats())
		require.Empty(t, m.log.String())
	})
}

func TestTransformWithoutOutputReachesALagOfZero(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "abc")
		f.startTransform(rcworker.Config{Transform: func(context.Context, *kgo.Record) ([]*kgo.Record, error) { return nil, nil }})
		f.awaitCommit(0, 3)
		p := f.Producer(t, kafkatest.ProducerConfig{TransactionalID: "p"})
		p.Produce(t, topic, 0, batchOf("x"))
		p.Abort(t)
		f.awaitCommit(0, 5)
	})
}

func TestAbortWritesTheSameOutputsAgain(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "abc")
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit}, Err: kerr.IllegalGeneration, Count: 3})
		buffer := make([]byte, 1)
		m := f.startTransform(rcworker.Config{Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			copy(buffer, r.Key)
			return []*kgo.Record{{Value: buffer}}, nil
		}}, kgo.DefaultProduceTopic(outputTopic))
		f.awaitCommit(0, 3)
		require.Equal(t, "a b c", f.output())
		require.EqualValues(t, 3, m.Stats().Handled)
	})
}

func TestTransactionsArePacedUnlessTheLimitsAreFull(t *testing.T) {
	for name, limit := range map[string]rcworker.Limit{"room": {}, "full": {Bytes: 4000}} {
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, strings.Repeat("a", 2000))
				commits := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Observe: true, Count: -1})
				m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0)), MaxUnfinished: limit})
				began := time.Now()
				f.awaitCommit(0, 2000)
				require.Less(t, time.Since(began), 4*time.Second)
				require.Equal(t, name == "room", commits.Hits() <= 22, commits.Hits())
				require.NoError(t, m.stop())
			})
		})
	}
}

func TestStopDoesNotWaitForTheNextTransaction(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "sb")
		last := make(chan struct{})
		m := f.startTransform(rcworker.Config{Transform: copyAfter(func(ctx context.Context, r *kgo.Record) error {
			if r.Offset == 1 {
				close(last)
			}
			return slowAt("s", time.Second)(ctx, r)
		})})
		<-last // the transaction of s is beginning
		began := time.Now()
		require.NoError(t, m.stop())
		require.Less(t, time.Since(began), 50*time.Millisecond)
		require.Equal(t, "s0 b1", f.output())
	})
}

func TestOutputsCountTowardsMaxUnfinished(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		const limit = 2 << 20
		f.Produce(t, topic, 0, keyedRecords(3000, 3000, "s"))
		m := f.startTransform(rcworker.Config{Concurrency: 8, MaxUnfinished: rcworker.Limit{Bytes: limit}, Transform: func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			return []*kgo.Record{{Topic: outputTopic, Value: make([]byte, 10_000)}}, slowAt("s", 30*time.Second)(ctx, r)
		}})
		time.Sleep(20 * time.Second)
		require.InDelta(t, limit/2, m.Stats().Unfinished.Bytes, limit/2)
		f.awaitCommit(0, 3000)
	})
}

func TestLostPartitionsOutputsAreDroppedAlsoIfItReturns(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		var assignments atomic.Int32
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))},
			rcconsumer.OnPartitionsAssigned(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { assignments.Add(1) }))
		f.awaitCommit(0, 1)
		// The transaction waits for its records, before it reads the generation.
		stuck := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Err: kerr.NotEnoughReplicas, Count: -1})
		f.produce(0, "b")
		f.await("the transaction", func() bool { return stuck.Hits() > 0 })
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
		f.await("the repeat", func() bool { return m.Stats().Handled == 3 })
		time.Sleep(6 * time.Second)
		require.Contains(t, m.probe(t), "outputs are not committed")
		stuck.Remove()
		f.awaitCommit(0, 2)
		require.NoError(t, m.stop())
		require.Equal(t, "a0 b1", f.output())
		require.Contains(t, m.log.String(), "dropping the outputs")
	})
}

func TestOutputsOfADeletedInputTopicAreDropped(t *testing.T) {
	regex, named := []kgo.Opt{kgo.ConsumeRegex(), kgo.ConsumeTopics("^orders$", "^audit$")}, []kgo.Opt{kgo.ConsumeTopics(topic, otherTopic)}
	for name, opts := range map[string][]kgo.Opt{"deleted match": regex, "recreated match": regex, "deleted name": named, "recreated name": named} {
		recreate := strings.HasPrefix(name, "recreated")
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				f.createTopic(otherTopic, 1)
				f.Produce(t, otherTopic, 0, batchOf("sx"))
				m := f.startTransform(rcworker.Config{Concurrency: 4, Transform: copyAfter(slowAt("s", 3*time.Second))}, opts...)
				f.await("the fast record", func() bool { return m.Stats().Handled == 1 })
				require.NoError(t, f.Fake().DeleteTopic(otherTopic))
				want := "a0"
				if recreate {
					f.createTopic(otherTopic, 1)
					f.Produce(t, otherTopic, 0, batchOf("n"))
					want = "a0 n0"
				}
				time.Sleep(4 * time.Second)
				f.produce(0, "a")
				began := time.Now()
				f.awaitCommit(0, 1)
				require.Less(t, time.Since(began), 2*time.Second)
				time.Sleep(time.Minute)
				require.NoError(t, m.stop())
				require.ElementsMatch(t, strings.Fields(want), strings.Fields(f.output()))
				require.Regexp(t, "dropping the outputs|topic was recreated", m.log.String())
			})
		})
	}
}

func TestInvalidOutputStopsRunAndNamesItsInput(t *testing.T) {
	for want, output := range map[string]func(*kgo.Record) *kgo.Record{
		"it is nil":                  func(*kgo.Record) *kgo.Record { return nil },
		"it has no Topic":            func(*kgo.Record) *kgo.Record { return &kgo.Record{} },
		"over 249 bytes":             func(*kgo.Record) *kgo.Record { return &kgo.Record{Topic: strings.Repeat("a", 250)} },
		"it still has the input's":   func(r *kgo.Record) *kgo.Record { return r },
		"UNKNOWN_TOPIC":              func(*kgo.Record) *kgo.Record { return &kgo.Record{Topic: "missing"} },
		"TOPIC_AUTHORIZATION_FAILED": func(*kgo.Record) *kgo.Record { return &kgo.Record{Topic: otherTopic} },
		"MESSAGE_TOO_LARGE":          func(*kgo.Record) *kgo.Record { return &kgo.Record{Topic: outputTopic, Value: make([]byte, 2<<20)} },
	} {
		t.Run(want, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				f.createTopic(otherTopic, 1)
				f.createTopic(deadTopic, 1)
				f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: otherTopic, Err: kerr.TopicAuthorizationFailed, Count: -1})
				f.produce(0, "abxc")
				m := f.startTransform(rcworker.Config{Retries: math.MaxInt, DeadLetterTopic: deadTopic, Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
					outputs := []*kgo.Record{{Topic: outputTopic, Value: r.Key}}
					if r.Offset == 2 {
						outputs = slices.Repeat(outputs, 5000)
						outputs = append(outputs, output(r))
					}
					return outputs, nil
				}})
				require.ErrorContains(t, m.wait(), "the output of topic orders partition 0 offset 2 cannot be written: ")
				require.ErrorContains(t, m.wait(), want)
				require.ErrorAs(t, m.wait(), new(*rcworker.OutputError))
				f.requireNoOpenTransaction()
				require.LessOrEqual(t, f.committed(0), int64(2))
				require.Len(t, strings.Fields(f.output()), int(max(0, f.committed(0))))
			})
		})
	}
}

func TestProducingThroughTheConsumerStopsATransform(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		var m atomic.Pointer[member]
		m.Store(f.startTransform(rcworker.Config{Concurrency: 2, Transform: copyAfter(func(ctx context.Context, r *kgo.Record) error {
			if string(r.Key) == "s" {
				time.Sleep(10 * time.Second) // the stop leaves time for a transaction
				return nil
			}
			time.Sleep(time.Second)
			m.Load().Consumer().Produce(ctx, &kgo.Record{Topic: outputTopic}, nil)
			return nil
		})}))
		f.createTopic(otherTopic, 1)
		m.Load().Consumer().AddConsumeTopics(otherTopic)
		f.Produce(t, otherTopic, 0, batchOf("s"))
		f.await("the slow call", func() bool { return m.Load().Stats().Running == 1 })
		f.produce(0, "a")
		require.ErrorContains(t, m.Load().wait(), `a record for topic "enriched" was produced through Worker.Consumer`)
		require.Empty(t, f.output())
		require.EqualValues(t, -1, f.committed(0))
	})
}

// onOutput runs while the transaction of an output is open.
type onOutput func()

func (h onOutput) OnProduceRecordBuffered(r *kgo.Record) {
	if r.Topic == outputTopic {
		h()
	}
}

func TestForeignRecordJoinsNoOpenTransaction(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		open, resume := make(chan struct{}), make(chan struct{})
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}, kgo.WithHooks(onOutput(func() {
			close(open)
			<-resume
		})))
		f.produce(0, "a")
		<-open
		result := make(chan error, 1)
		m.Consumer().Produce(t.Context(), &kgo.Record{Topic: otherTopic}, func(_ *kgo.Record, err error) { result <- err })
		close(resume)
		require.Error(t, <-result)
		require.ErrorContains(t, m.wait(), "produced through Worker.Consumer")
		require.Empty(t, readAll(t, f.Cluster, otherTopic))
	})
}

func TestFencedWorkerStops(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))})
		f.awaitCommit(0, 1)
		f.Fence(t, "enricher")
		f.produce(0, "b")
		require.ErrorContains(t, m.wait(), "another instance has this kgo.TransactionalID")
		require.ErrorContains(t, m.wait(), "a restart is safe")
		require.Equal(t, "a0", f.output())
	})
}

func TestTransformSaysWhenARestartCannotHelp(t *testing.T) {
	refuse := func(key kmsg.Key, code *kerr.Error) func(*fixture) {
		return func(f *fixture) { f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: code, Count: -1}) }
	}
	for name, tt := range map[string]struct {
		prepare func(*fixture)
		remedy  string
	}{
		"Kafka 2.4":        {func(f *fixture) { f.Advertise(kversion.V2_4_0()) }, "Kafka 2.5"},
		"no transactions":  {refuse(kmsg.InitProducerID, kerr.UnsupportedVersion), "Kafka 2.5"},
		"message format":   {refuse(kmsg.TxnOffsetCommit, kerr.UnsupportedForMessageFormat), "message.format.version"},
		"timeout":          {refuse(kmsg.InitProducerID, kerr.InvalidTransactionTimeout), "transaction.max.timeout.ms"},
		"ACL of the ID":    {refuse(kmsg.InitProducerID, kerr.TransactionalIDAuthorizationFailed), "ACL"},
		"ACL of the group": {refuse(kmsg.TxnOffsetCommit, kerr.GroupAuthorizationFailed), "ACL"},
	} {
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "a")
				tt.prepare(f)
				err := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}).wait()
				require.Error(t, err)
				require.Regexp(t, "a restart will fail too until .*"+tt.remedy, err.Error())
				require.NotContains(t, err.Error(), "a restart is safe")
			})
		})
	}
}

func TestFencedWorkerStopsWhenItOnlyPassesMarkers(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))})
		f.awaitCommit(0, 1)
		f.Fence(t, "enricher")
		p := f.Producer(t, kafkatest.ProducerConfig{TransactionalID: "p"})
		p.Produce(t, topic, 0, batchOf("x"))
		p.Abort(t)
		require.ErrorContains(t, m.wait(), "a restart is safe")
	})
}

func TestTransformWaitsForTheClusterAtTheStart(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		for node := range f.Fake().ListenAddrs() {
			time.AfterFunc(5*time.Minute, f.Interrupt(int32(node), kafkatest.Outage{}))
		}
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))})
		time.Sleep(5 * time.Minute)
		f.awaitCommit(0, 1)
		require.NoError(t, m.stop())
	})
}

func TestTransformOutlastsAnOutageAtEachRequest(t *testing.T) {
	kafkatest.Slow(t)
	for _, key := range []kmsg.Key{kmsg.InitProducerID, kmsg.Produce, kmsg.TxnOffsetCommit, kmsg.EndTxn} {
		for name, outage := range map[string]kafkatest.Outage{"refused": {Dial: &net.OpError{Op: "dial", Err: net.ErrClosed}}, "proxy": {}} {
			t.Run(key.Name()+" "+name, func(t *testing.T) {
				withOutput(t, 1, func(t *testing.T, f *fixture) {
					f.produce(0, "ab")
					var began atomic.Bool
					dial := kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
						conn, err := f.Dial(ctx, network, address)
						if err != nil {
							return nil, err
						}
						return &lossyConn{Conn: conn, loses: func(sent kmsg.Key) bool {
							if sent != key || began.Swap(true) {
								return false
							}
							for node := range f.Fake().ListenAddrs() {
								time.AfterFunc(34*time.Second, f.Interrupt(int32(node), outage))
							}
							return true
						}}, nil
					})
					m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}, dial, kgo.SessionTimeout(45*time.Second))
					time.Sleep(2 * time.Minute)
					require.True(t, began.Load())
					require.NoError(t, m.stop(), &m.log)
					require.Equal(t, "a0 b1", f.output())
				})
			})
		}
	}
}

func TestTransformsStopKeepsItsDeadlineWithASilentBroker(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "as")
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("s", 5*time.Second))})
		f.awaitCommit(0, 1)
		for node := range f.Fake().ListenAddrs() {
			defer f.Silence(int32(node))()
		}
		began := time.Now()
		require.Error(t, m.stop())
		require.LessOrEqual(t, time.Since(began), 29*time.Second)
	})
}

func TestTransactionWhoseOutputIsRefusedEnds(t *testing.T) {
	for _, stops := range []bool{true, false} {
		t.Run(fmt.Sprint("stop ", stops), func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				f.createTopic(otherTopic, 1)
				code := map[bool]*kerr.Error{true: kerr.NotEnoughReplicas, false: kerr.RequestTimedOut}[stops]
				refusals := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: otherTopic, Err: code, Count: -1})
				f.produce(0, "a")
				m := f.startTransform(rcworker.Config{Transform: func(context.Context, *kgo.Record) ([]*kgo.Record, error) {
					return []*kgo.Record{{Topic: outputTopic}, {Topic: otherTopic}}, nil
				}})
				f.await("a refusal", func() bool { return refusals.Hits() > 0 })
				if stops {
					require.ErrorContains(t, m.stop(), "the last outputs were not committed")
				} else {
					require.ErrorContains(t, m.wait(), "a restart is safe")
				}
				f.requireNoOpenTransaction()
			})
		})
	}
}

// The topic accepts each output but one, and no batch of them all.
func TestRealOutputsOfATopicWithALowLimit(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	input := c.Topic(t, kafkatest.TopicConfig{Partitions: 1})
	output := c.Topic(t, kafkatest.TopicConfig{Partitions: 1, Config: map[string]string{"max.message.bytes": "20000"}})
	c.Produce(t, input, 0, keyedRecords(50, 1, "a"))
	f := &fixture{c, t}
	m := f.start(rcworker.Config{Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		sizes := map[int64][]int{7: {15_000, 15_000, 15_000}, 30: {100, 30_000}}[r.Offset]
		var outputs []*kgo.Record
		for _, size := range append(sizes, 2000) {
			value := make([]byte, size)
			_, _ = rand.Read(value) // never fails
			outputs = append(outputs, &kgo.Record{Topic: output, Value: value})
		}
		return outputs, nil
	}}, kgo.ConsumeTopics(input), kgo.ConsumerGroup(input), kgo.TransactionalID(input))
	require.ErrorIs(t, m.wait(), kerr.MessageTooLarge)
	require.ErrorContains(t, m.wait(), "partition 0 offset 30 cannot")
	require.Len(t, readAll(t, c, output), 30+3)
}

func TestEpochErrorOfAStaleBrokerOnlyAborts(t *testing.T) {
	for name, version := range map[string]kgo.Opt{"1": transactionVersion1(), "2": kgo.MaxVersions(nil)} {
		for _, fenced := range []bool{false, true} {
			t.Run(fmt.Sprint("version ", name, " fenced ", fenced), func(t *testing.T) {
				withOutput(t, 1, func(t *testing.T, f *fixture) {
					f.produce(0, "a")
					m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}, version)
					f.awaitCommit(0, 1)
					if !fenced {
						f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Err: kerr.InvalidProducerEpoch})
						f.produce(0, "b")
						f.awaitCommit(0, 2)
						require.NoError(t, m.stop())
						require.Equal(t, "a0 b1", f.output())
						return
					}
					successor := f.Producer(t, kafkatest.ProducerConfig{TransactionalID: "enricher"})
					f.produce(0, "b")
					require.ErrorContains(t, m.wait(), "another instance has this kgo.TransactionalID")
					successor.Produce(t, outputTopic, 0, kafkatest.Values("new"))
					successor.Commit(t)
					require.Equal(t, "a0 new", f.output())
				})
			})
		}
	}
}

func TestUnknownProducerNamesBothCauses(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce, kmsg.EndTxn}, Err: kerr.InvalidProducerIDMapping, Count: -1})
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))})
		require.Regexp(t, "failover .*, or .*transactional.id.expiration.ms", m.wait())
	})
}

func TestUnknownOutputTopicIsAwaitedBriefly(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.Produce, kmsg.Metadata} {
		t.Run(key.Name(), func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				unknown := kfake.Fault{Keys: []kmsg.Key{key}, Topic: outputTopic, Err: kerr.UnknownTopicOrPartition, Count: -1}
				f.produce(0, "a")
				time.AfterFunc(11*time.Second, f.Fake().Fault(unknown).Remove)
				m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))})
				f.awaitCommit(0, 1)
				require.NoError(t, m.stop())

				f.produce(0, "b")
				f.Fake().Fault(unknown)
				began := time.Now()
				require.ErrorAs(t, f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))}).wait(), new(*rcworker.OutputError))
				require.Less(t, time.Since(began), 15*time.Second)
			})
		})
	}
}

func TestOutputErrorNamesItsInputAmongOthers(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "abxc")
		m := f.startTransform(rcworker.Config{Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			if string(r.Key) == "x" {
				return []*kgo.Record{{Topic: outputTopic}, {Topic: "missing"}}, nil
			}
			return []*kgo.Record{{Topic: outputTopic}}, nil
		}})
		var failure *rcworker.OutputError
		require.ErrorAs(t, m.wait(), &failure)
		require.EqualValues(t, 2, failure.Offset)
	})
}

func TestOutputGoesToAPartitionThatWasJustAdded(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "0")
		m := f.startTransform(rcworker.Config{Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			return []*kgo.Record{{Topic: outputTopic, Partition: int32(r.Key[0] - '0')}}, nil
		}}, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		f.awaitCommit(0, 1)
		_, err := f.Admin().UpdatePartitions(t.Context(), 4, outputTopic)
		require.NoError(t, err)
		f.produce(0, "3")
		f.awaitCommit(0, 2)
		f.produce(0, "4")
		began := time.Now()
		require.ErrorContains(t, m.wait(), "offset 2 cannot be written")
		require.Less(t, time.Since(began), 15*time.Second)
	})
}

func TestUnavailableTransactionCoordinatorIsNamed(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Err: kerr.CoordinatorLoadInProgress, Count: 100})
		f.produce(0, "a")
		m := f.startTransform(rcworker.Config{Transform: copyAfter(slowAt("", 0))})
		f.await("the warning", func() bool { return strings.Contains(m.log.String(), "check the transaction coordinator") })
	})
}

func TestOfflineOutputPartitionIsNamed(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(outputTopic, 3)
		offline := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata, kmsg.Produce}, Topic: outputTopic, Partitions: []int32{2}, Err: kerr.LeaderNotAvailable, Count: -1})
		f.produce(0, "a")
		m := f.startTransform(rcworker.Config{Transform: func(context.Context, *kgo.Record) ([]*kgo.Record, error) {
			return []*kgo.Record{{Topic: outputTopic, Partition: 1}, {Topic: outputTopic, Partition: 2}}, nil
		}}, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		f.await("the warning", func() bool { return strings.Contains(m.log.String(), "of enriched/2;") })
		require.Contains(t, m.probe(t), "of enriched/2;")
		offline.Remove()
		f.awaitCommit(0, 1)
		require.NoError(t, m.stop())
	})
}
