package txncommit

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// testProducer writes to a topic, and commits offsets of the same one.
type testProducer struct {
	*Producer
	t       *testing.T
	cluster *kafkatest.Cluster
	topic   string
}

func withProducer(t *testing.T, test func(*testing.T, *testProducer), opts ...kgo.Opt) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		p := &testProducer{t: t, cluster: c, topic: c.Topic(t, kafkatest.TopicConfig{})}
		var err error
		p.Producer, err = NewProducer("g", kgo.WithHooks(), nil, append(append(c.Options(), opts...), kgo.TransactionalID("id"), kgo.DefaultProduceTopic(p.topic))...)
		require.NoError(t, err)
		t.Cleanup(p.Close)
		test(t, p)
	})
}

func maxVersion(key kmsg.Key, version int16) kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(key.Int16(), version)
	return kgo.MaxVersions(versions)
}

// forEachProtocol runs a test without and with KIP-890.
func forEachProtocol(t *testing.T, test func(*testing.T, *testProducer), opts ...kgo.Opt) {
	t.Run("protocol 1", func(t *testing.T) { withProducer(t, test, append(opts, maxVersion(kmsg.EndTxn, lastSameEpoch))...) })
	t.Run("protocol 2", func(t *testing.T) { withProducer(t, test, opts...) })
}

// fail makes the next requests fail. A negative count means all.
func (p *testProducer) fail(key kmsg.Key, err *kerr.Error, count int) *kfake.FaultHandle {
	return p.cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err, Count: count})
}

func (p *testProducer) offsets(offset int64) Offsets {
	partition := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	partition.Offset = offset
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = "id"
	req.Group = "g"
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: p.topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{partition}}}
	return Offsets{Request: req, Optional: func(Partition) bool { return false }}
}

// transact commits an offset, with the values as its output.
func (p *testProducer) transact(offset int64, values ...string) error {
	ctx := p.t.Context()
	require.NoError(p.t, p.Begin(ctx))
	for _, v := range values {
		p.Produce(ctx, kgo.StringRecord(v), nil)
	}
	return p.end(offset)
}

func (p *testProducer) end(offset int64) error {
	ctx := p.t.Context()
	require.NoError(p.t, p.Seal())
	failure, err := p.Flush(ctx)
	require.NoError(p.t, errors.Join(failure, err))
	offsets := p.offsets(offset)
	offsets.Request.ProducerID, offsets.Request.ProducerEpoch, err = p.ID(ctx)
	require.NoError(p.t, err)
	return p.Commit(ctx, offsets)
}

var errNotRun = errors.New("the idle commit has not run")

func (p *testProducer) commitIdle(ctx context.Context, offset int64) error {
	result := errNotRun
	p.CommitIdle(ctx, p.offsets(offset), func(err error) { result = err })
	return result
}

func (p *testProducer) committed() int64 {
	offsets, _ := p.cluster.Admin().FetchOffsets(p.t.Context(), "g") // fails until the group exists
	if o, ok := offsets.Lookup(p.topic, 0); ok {
		return o.At
	}
	return -1
}

func TestProtocolIsPredictedAsInKgo(t *testing.T) {
	for name, test := range map[string]struct {
		key     kmsg.Key
		version int16
		want    protocol
	}{
		"the oldest versions of KIP-890": {kmsg.TxnOffsetCommit, lastExplicitAdd + 1, protocolImplicit},
		"an older TxnOffsetCommit":       {kmsg.TxnOffsetCommit, lastExplicitAdd, protocolExplicit},
		"an older Produce":               {kmsg.Produce, 11, protocolExplicit},
		"an older EndTxn":                {kmsg.EndTxn, lastSameEpoch, protocolExplicit},
		"a commit without a member":      {kmsg.TxnOffsetCommit, 2, protocolUnknown},
		"no stable offsets":              {kmsg.OffsetFetch, 6, protocolUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			withProducer(t, func(t *testing.T, p *testProducer) {
				if test.want == protocolUnknown {
					require.ErrorIs(t, p.Begin(t.Context()), ErrUnsupported)
					return
				}
				require.NoError(t, p.Begin(t.Context()))
				require.Equal(t, test.want, p.coordinator.protocol)
				p.coordinator.protocol = protocolImplicit + protocolExplicit - test.want // as if the cluster had changed
				p.Produce(t.Context(), kgo.StringRecord("x"), nil)
				require.NoError(t, p.end(1))
				require.Equal(t, test.want, p.coordinator.protocol)
			}, maxVersion(test.key, test.version))
		})
	}
}

// An explicit add costs a round trip in every transaction.
func TestOffsetsAreAddedExplicitlyOnlyWithoutKIP890(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *testProducer) {
		require.NoError(t, p.transact(1, "x"))
		require.Equal(t, p.coordinator.protocol == protocolExplicit, p.requests.addsSent.Load() > 0)
		require.Equal(t, p.coordinator.protocol == protocolExplicit, p.coordinator.version(p.offsets(1).Request) == lastExplicitAdd)
	})
}

// An upgraded cluster makes kgo leave out its add, while the coordinator still sends its own.
func TestProtocolFollowsKgoInATransactionWithoutOutput(t *testing.T) {
	withProducer(t, func(t *testing.T, p *testProducer) {
		require.NoError(t, p.Begin(t.Context()))
		p.coordinator.protocol = protocolExplicit
		require.NoError(t, p.end(1))
		require.Equal(t, protocolImplicit, p.coordinator.protocol)
	})
}

// After each failure, the next transaction commits its own offset and not the failed one.
func TestFailedRequestOfATransaction(t *testing.T) {
	for name, test := range map[string]struct {
		key   kmsg.Key
		err   *kerr.Error
		count int
		want  error
	}{
		"a moved coordinator":      {kmsg.TxnOffsetCommit, kerr.NotCoordinator, 2, nil},
		"more moves than retries":  {kmsg.TxnOffsetCommit, kerr.NotCoordinator, 3, kerr.NotCoordinator},
		"markers that never come":  {kmsg.TxnOffsetCommit, kerr.ConcurrentTransactions, -1, kerr.ConcurrentTransactions},
		"a rebalance":              {kmsg.TxnOffsetCommit, kerr.RebalanceInProgress, 1, kerr.RebalanceInProgress},
		"an error without a cause": {kmsg.EndTxn, kerr.UnknownServerError, 2, nil},
		"a refused commit":         {kmsg.EndTxn, kerr.TransactionAbortable, 1, kerr.TransactionAbortable},
	} {
		for kind, output := range map[string][]string{"with output": {"x"}, "without": nil} {
			t.Run(name+" "+kind, func(t *testing.T) {
				forEachProtocol(t, func(t *testing.T, p *testProducer) {
					require.NoError(t, p.transact(1, "x"))
					fault := p.fail(test.key, test.err, test.count)
					err := p.transact(2, output...)
					if errors.Is(test.want, kerr.TransactionAbortable) && output == nil {
						require.ErrorIs(t, err, ErrAborted, "kgo's session has aborted it")
					} else {
						require.ErrorIs(t, err, test.want)
					}
					fault.Remove()
					if err != nil {
						require.True(t, IsTransient(err))
						require.NoError(t, p.Abort(t.Context()))
					}
					require.Equal(t, err == nil, p.committed() == 2)
					require.NoError(t, p.transact(3, output...))
					require.EqualValues(t, 3, p.committed())
				}, kgo.RequestRetries(2))
			})
		}
	}
}

func TestCommitWithoutADefiniteResponseStopsTheProducer(t *testing.T) {
	for name, commit := range map[string]func(*testProducer) error{
		"with output":    func(p *testProducer) error { return p.transact(1, "x") },
		"without":        func(p *testProducer) error { return p.transact(1) },
		"an idle commit": func(p *testProducer) error { return p.commitIdle(p.t.Context(), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachProtocol(t, func(t *testing.T, p *testProducer) {
				p.fail(kmsg.EndTxn, kerr.UnknownServerError, 1)
				p.fail(kmsg.EndTxn, kerr.ProducerFenced, 1)
				err := commit(p)
				require.ErrorIs(t, err, kerr.ProducerFenced)
				require.Equal(t, name != "an idle commit", errors.Is(err, ErrOutcomeUnknown))
				require.Equal(t, err, p.Begin(t.Context()))
				require.Equal(t, err, p.ProduceSync(t.Context(), kgo.StringRecord("y")).FirstErr())
				require.Equal(t, err, p.tryProduce("y").result())
				require.ErrorIs(t, p.commitIdle(t.Context(), 2), errNotRun)
			})
		})
	}
}

func TestRejectedLoginDoesNotRefuteACommitThatWasSent(t *testing.T) {
	withProducer(t, func(t *testing.T, p *testProducer) {
		require.Equal(t, kerr.SaslAuthenticationFailed, p.confirm(t.Context(), kerr.SaslAuthenticationFailed))
		p.requests.endTxnSent.Store(1) // its connection was cut before the response
		require.ErrorIs(t, p.confirm(t.Context(), kerr.SaslAuthenticationFailed), ErrOutcomeUnknown)
	})
}

func TestFailedAbortIsCompletedByTheNextBegin(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *testProducer) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // before the broker aborts it
		defer cancel()
		p.fail(kmsg.TxnOffsetCommit, kerr.RebalanceInProgress, 1)
		require.Error(t, p.transact(1))
		outage := p.fail(kmsg.EndTxn, kerr.CoordinatorNotAvailable, -1)
		require.Error(t, p.Abort(ctx))
		require.ErrorIs(t, p.Seal(), ErrAborted)
		require.ErrorIs(t, p.commitIdle(ctx, 2), errNotRun)
		require.ErrorContains(t, p.Begin(ctx), "aborting the previous transaction")
		outage.Remove()
		require.NoError(t, p.transact(3))
		require.EqualValues(t, 3, p.committed())
	})
}

func TestIdleCommitAbortsOnceTheCoordinatorIsBack(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *testProducer) {
		p.fail(kmsg.TxnOffsetCommit, kerr.RebalanceInProgress, 1)
		time.AfterFunc(5*time.Minute, p.fail(kmsg.EndTxn, kerr.CoordinatorNotAvailable, -1).Remove)
		require.ErrorIs(t, p.commitIdle(t.Context(), 1), kerr.RebalanceInProgress)
		require.NoError(t, p.Err())
		require.NoError(t, p.commitIdle(t.Context(), 2))
		require.EqualValues(t, 2, p.committed())
	}, kgo.TransactionTimeout(10*time.Minute))
}

func TestIdleCommitThatCannotAbortStopsTheProducer(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *testProducer) {
		p.fail(kmsg.TxnOffsetCommit, kerr.RebalanceInProgress, 1)
		p.fail(kmsg.EndTxn, kerr.ProducerFenced, -1)
		require.ErrorIs(t, p.commitIdle(t.Context(), 1), kerr.ProducerFenced)
		require.ErrorIs(t, p.Err(), kerr.RebalanceInProgress)
	})
}

// Otherwise the application's records would fail one by one, for lack of a transaction.
func TestFailureToBeginAfterAnIdleCommitStopsTheProducer(t *testing.T) {
	withProducer(t, func(t *testing.T, p *testProducer) {
		ctx, cancel := context.WithCancel(t.Context())
		p.CommitIdle(ctx, p.offsets(1), func(err error) {
			require.NoError(t, errors.Join(err, p.Begin(ctx)))
			cancel()
		})
		require.ErrorIs(t, p.Err(), kgo.ErrClientClosed)
	})
}

func TestIdleCommitLeavesAUsedTransactionAlone(t *testing.T) {
	record := func() *kgo.Record { return kgo.StringRecord("x") }
	for name, use := range map[string]func(context.Context, *testProducer){
		"Produce":    func(ctx context.Context, p *testProducer) { p.Produce(ctx, record(), nil) },
		"TryProduce": func(ctx context.Context, p *testProducer) { p.TryProduce(ctx, record(), nil) },
		"the client": func(ctx context.Context, p *testProducer) { p.Client().Produce(ctx, record(), nil) },
		"End":        func(_ context.Context, p *testProducer) { require.NoError(p.t, p.Seal()) },
	} {
		t.Run(name, func(t *testing.T) {
			withProducer(t, func(t *testing.T, p *testProducer) {
				for offset := range int64(2) {
					require.NoError(t, p.Begin(t.Context()))
					require.NoError(t, p.commitIdle(t.Context(), 2*offset))
					use(t.Context(), p)
					require.ErrorIs(t, p.commitIdle(t.Context(), 9), errNotRun)
					require.NoError(t, p.end(2*offset+1))
				}
			})
		})
	}
}

// promise receives the result of a record.
type promise chan error

var errPending = errors.New("the record has no result")

func (p *testProducer) tryProduce(value string, headers ...kgo.RecordHeader) promise {
	done := make(promise, 1)
	p.TryProduce(p.t.Context(), &kgo.Record{Value: []byte(value), Headers: headers}, func(_ *kgo.Record, err error) { done <- err })
	return done
}

func (p promise) result() error {
	synctest.Wait()
	select {
	case err := <-p:
		return err
	default:
		return errPending
	}
}

func TestRecordsWaitForAnIdleCommitWithinKgosLimits(t *testing.T) {
	for name, abort := range map[string]func(*testProducer){
		"AbortBufferedRecords":       func(p *testProducer) { require.NoError(p.t, p.AbortBufferedRecords(p.t.Context())) },
		"UnsafeAbortBufferedRecords": (*testProducer).UnsafeAbortBufferedRecords,
	} {
		t.Run(name, func(t *testing.T) {
			withProducer(t, func(t *testing.T, p *testProducer) {
				buffered := func() []int64 { return []int64{p.BufferedProduceRecords(), p.BufferedProduceBytes()} }
				var fits, tooLarge promise
				require.NoError(t, p.Begin(t.Context()))
				p.CommitIdle(t.Context(), p.offsets(1), func(error) {
					aborted := p.tryProduce("12", kgo.RecordHeader{Key: "3", Value: []byte("4")})
					require.Equal(t, []int64{1, 4}, buffered())
					require.ErrorIs(t, p.tryProduce("12345").result(), kgo.ErrMaxBuffered)
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					require.ErrorIs(t, p.Gate.Flush(ctx), context.DeadlineExceeded)
					abort(p)
					require.ErrorIs(t, aborted.result(), kgo.ErrAborting)
					require.Equal(t, []int64{0, 0}, buffered())
					require.NoError(t, p.Gate.Flush(t.Context()))

					fits = p.tryProduce("12345")
					tooLarge = p.tryProduce("123456")
					require.ErrorIs(t, p.tryProduce("1234567").result(), kgo.ErrMaxBuffered, "there are two records")
					require.ErrorIs(t, fits.result(), errPending)
				})
				require.NoError(t, <-fits)
				require.ErrorIs(t, <-tooLarge, kerr.MessageTooLarge)
				require.NoError(t, p.Gate.Flush(t.Context()))
				require.Equal(t, []int64{0, 0}, buffered())
			}, kgo.MaxBufferedBytes(5), kgo.MaxBufferedRecords(2))
		})
	}
}

func TestErrorClasses(t *testing.T) {
	for err, want := range map[error]struct{ transient, refusal bool }{
		kerr.NotCoordinator:         {true, false},
		kerr.UnknownServerError:     {true, false},
		kerr.ConcurrentTransactions: {true, false},
		kerr.TransactionAbortable:   {true, true},
		kerr.ProducerFenced:         {false, true},
		context.Canceled:            {false, false},
		errors.Join(kerr.UnknownTopicID, kerr.TransactionAbortable): {false, false},
	} {
		require.Equal(t, want.transient, IsTransient(err), err)
		require.Equal(t, want.refusal, isRefusal(err), err)
	}
	require.Equal(t, ErrAborted, Join(nil, ErrAborted))
	require.Equal(t, ErrAborted, Join(ErrAborted, ErrAborted))
}

// restoringHook undoes blankTopic, like a kgo that reads a record's topic before its hooks.
type restoringHook struct{ topic *string }

func (h restoringHook) OnProduceRecordBuffered(r *kgo.Record) { r.Topic = *h.topic }

func TestRejectedRecordThatKgoProducesIsNeverCommitted(t *testing.T) {
	for name, commit := range map[string]func(*testProducer) error{
		"End":         func(p *testProducer) error { return p.end(1) },
		"idle commit": func(p *testProducer) error { return p.commitIdle(p.t.Context(), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				p := &testProducer{t: t, cluster: c, topic: c.Topic(t, kafkatest.TopicConfig{})}
				var err error
				p.Producer, err = NewProducer("g", kgo.WithHooks(), []kgo.Opt{kgo.WithHooks(restoringHook{&p.topic})},
					append(c.Options(), kgo.TransactionalID("id"))...)
				require.NoError(t, err)
				defer p.Close()
				require.NoError(t, p.Begin(t.Context()))
				p.reject(t.Context(), kgo.StringRecord("x"), nil, kgo.ErrAborting)
				require.ErrorContains(t, commit(p), "a record without a topic")
				require.EqualValues(t, -1, p.committed())
			})
		})
	}
}

// kgo's godoc forbids a pre-commit function that blocks, so the offsets must be added before the session's End.
func TestOffsetsAreAddedWithoutKgosTransactionLock(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *testProducer) {
		offsets := p.offsets(1)
		offsets.Optional = func(Partition) bool {
			require.ErrorContains(t, p.cl.BeginTransaction(), "already in a transaction") // it takes that lock
			return true
		}
		p.fail(kmsg.TxnOffsetCommit, kerr.TopicAuthorizationFailed, 1) // so that Optional is called
		result := errNotRun
		p.CommitIdle(t.Context(), offsets, func(err error) { result = err })
		require.NoError(t, result)
	})
}
