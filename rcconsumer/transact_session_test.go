package rcconsumer_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

func TestRealTransactSessionCommitsRewindsAndReachesZeroLag(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := newETL(t, c, protocol)
		e.copy("ab")
		e.end(kgo.TryAbort, false, nil)
		e.copy("a")
		e.commit()
		require.EqualValues(t, 1, e.Client().CommittedOffsets()[e.in][0].Offset)
		e.read("b") // filtered out
		e.commit()
		e.waitCommitted(2)
		e.copy("c")
		e.end(kgo.TryAbort, false, nil)
		e.copy("c")
		e.commit()
		require.Nil(t, e.Client().UncommittedOffsets())
		e.upstream.Produce(t, e.in, 0, kafkatest.Values("x", "y"))
		e.upstream.Abort(t)
		e.requireOutput("ac")
	})
}

func TestRealTransactSessionNeverCommitsWhenFencedOrTimedOut(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := newETL(t, c, protocol, kgo.TransactionTimeout(3*time.Second))
		for _, fault := range []func(){func() { c.WaitLSO(t, e.out, 0, 2) }, func() { c.Fence(t, e.group) }} {
			e.copy("abc")
			fault()
			committed, err := e.End(t.Context(), kgo.TryCommit)
			require.False(t, committed)
			require.Error(t, err)
			e.Close()
			e.start(protocol)
		}
		e.copy("abc")
		e.commit()
		e.requireOutput("abc")
	})
}

func TestTransactSessionAbortAfterSeek(t *testing.T) {
	withETL(t, func(_ *testing.T, e *etl) {
		seek := func(to int64) {
			e.Client().SetOffsets(map[string]map[int32]kgo.EpochOffset{e.in: {0: {Epoch: -1, Offset: to}}})
		}
		e.read("b")
		seek(3)
		e.end(kgo.TryAbort, false, nil)
		e.read("b")
		seek(0)
		e.end(kgo.TryAbort, false, nil)
		seek(2)
		e.end(kgo.TryAbort, false, nil)
		e.read("b")
		e.commit()
		seek(0)
		e.read("ab") // ends at the committed offset
		e.commit()
		e.read("c")
		e.end(kgo.TryAbort, false, nil)
		e.read("c")
	}, kgo.ConsumeStartOffset(kgo.NewOffset().At(1)))
}

func TestTransactSessionErrorResponses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		key       kmsg.Key
		err       *kerr.Error
		committed bool
		want      error
	}{
		{kmsg.AddOffsetsToTxn, kerr.ConcurrentTransactions, true, nil},
		{kmsg.TxnOffsetCommit, kerr.ConcurrentTransactions, true, nil},
		{kmsg.TxnOffsetCommit, kerr.NotCoordinator, true, nil},
		{kmsg.TxnOffsetCommit, kerr.UnknownTopicOrPartition, true, nil},
		{kmsg.TxnOffsetCommit, kerr.UnknownTopicID, true, nil},
		{kmsg.TxnOffsetCommit, kerr.IllegalGeneration, false, nil},
		{kmsg.TxnOffsetCommit, kerr.TransactionAbortable, false, nil},
		{kmsg.TxnOffsetCommit, kerr.GroupAuthorizationFailed, false, kerr.GroupAuthorizationFailed},
		{kmsg.EndTxn, kerr.UnknownServerError, true, nil},
		{kmsg.EndTxn, kerr.TransactionAbortable, false, nil},
	} {
		for output, process := range map[string]func(*etl, string){"a": (*etl).copy, "": (*etl).read} {
			t.Run(fmt.Sprintf("%s %s output=%q", tt.key.Name(), tt.err.Message, output), func(t *testing.T) {
				withETL(t, func(t *testing.T, e *etl) {
					process(e, "a")
					fault := e.fail(tt.key, tt.err, 1)
					e.end(kgo.TryCommit, tt.committed, tt.want)
					require.Equal(t, 1, fault.Hits())
					if !tt.committed {
						process(e, "a")
						e.commit()
					}
					e.read("b")
					e.commit()
					e.copy("c")
					e.commit()
					e.requireOutput(output + "c")
				}, kgo.MaxVersions(kversion.V3_9_0()))
			})
		}
	}
}

// Without output, a commit follows the previous one so closely that it often meets
// that transaction's markers.
func TestTransactSessionWaitsBrieflyForMarkers(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		e.read("a")
		e.fail(kmsg.TxnOffsetCommit, kerr.ConcurrentTransactions, 1)
		began := time.Now()
		e.commit()
		require.Less(t, time.Since(began), time.Second)
	}, kgo.ConcurrentTransactionsBackoff(time.Second))
}

// A request that names its topic would commit the old offset in the new topic.
func TestTransactSessionDoesNotRetryIntoRecreatedTopic(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		e.copy("abc")
		e.Client().PauseFetchTopics(e.in) // so that only the commit notices
		_, err := e.cluster.Admin().DeleteTopic(t.Context(), e.in)
		require.NoError(t, err)
		recreated := make(chan error, 1)
		time.AfterFunc(100*time.Millisecond, func() {
			_, err := e.cluster.Admin().CreateTopic(t.Context(), 1, 1, nil, e.in)
			recreated <- err
		})
		e.fail(kmsg.TxnOffsetCommit, kerr.UnknownTopicOrPartition, 1)
		e.end(kgo.TryCommit, false, kerr.UnknownTopicID)
		require.NoError(t, <-recreated)
		require.Empty(t, e.cluster.Fake().GroupInfo(e.group).Commits[e.in])
	}, kgo.MaxVersions(kversion.V3_9_0()))
}

func TestTransactSessionPinsTxnOffsetCommitVersion(t *testing.T) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.EndTxn.Int16(), 4) // disables KIP-890 in kgo
	withETL(t, func(_ *testing.T, e *etl) {
		e.cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit}, When: func(r kmsg.Request) bool { return r.GetVersion() != 4 }})
		e.copy("abc")
		e.commit()
	}, kgo.MaxVersions(versions))
}

func TestTransactSessionAfterFailedRecord(t *testing.T) {
	copyWithFailure := func(e *etl) {
		e.copy("abc")
		e.Produce(e.t.Context(), kgo.SliceRecord(make([]byte, 2000)), nil)
	}
	withETL(t, func(_ *testing.T, e *etl) {
		copyWithFailure(e)
		e.end(kgo.TryCommit, false, kerr.MessageTooLarge)
		e.copy("abc")
		e.commit()
		e.requireOutput("abc")
	}, kgo.MaxBufferedBytes(1000))
	withETL(t, func(_ *testing.T, e *etl) {
		copyWithFailure(e)
		e.commit()
		e.requireOutput("abc")
	}, kgo.MaxBufferedBytes(1000), rcconsumer.CommitDespiteProduceErrors())
}

func TestTransactSessionAppliesPreTxnCommitFn(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		end := func(metadata string, veto error) {
			committed, err := e.End(kgo.PreTxnCommitFnContext(t.Context(), func(req *kmsg.TxnOffsetCommitRequest) error {
				req.Topics[0].Partitions[0].Metadata = &metadata
				return veto
			}), kgo.TryCommit)
			require.ErrorIs(t, err, veto)
			require.Equal(t, veto == nil, committed)
		}
		e.copy("a")
		end("", errors.New("veto"))
		e.copy("a")
		end("", context.DeadlineExceeded)
		e.copy("a")
		end("with output", nil)
		require.Equal(t, "with output", e.waitCommitted(1))
		e.read("b")
		end("without", nil)
		require.Equal(t, "without", e.waitCommitted(2))
	})
}

func TestRealTransactSessionAbortsAfterPurge(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := newETL(t, c, protocol)
		e.copy("abc")
		e.Client().Kgo().PurgeTopicsFromProducing(e.out)
		committed, err := e.End(t.Context(), kgo.TryCommit)
		require.ErrorContains(t, err, "purged")
		require.False(t, committed)
		e.read("abc") // must not commit the record of the previous transaction
		e.commit()
		e.requireOutput("")
	})
}

// After the purge, the second record has the sequence number of the first, and the
// broker acknowledges it without writing it.
func TestRealTransactSessionAbortsAfterDiscardedRecord(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := newETL(t, c, protocol, rcconsumer.CommitDespiteProduceErrors())
		e.copy("ab")
		e.Client().PurgeTopicsFromProducing(e.out)
		require.NoError(t, e.ProduceSync(t.Context(), kgo.StringRecord("lost")).FirstErr())
		committed, err := e.End(t.Context(), kgo.TryCommit)
		require.ErrorContains(t, err, "a record is missing")
		require.False(t, committed)
	})
}

func TestRealTransactSessionLosesNothingAfterPurgeBetweenTransactions(t *testing.T) {
	t.Parallel()
	eachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := newETL(t, c, protocol)
		for _, letter := range []string{"a", "b", "c"} {
			e.copy(letter)
			for committed, _ := e.End(t.Context(), kgo.TryCommit); !committed; committed, _ = e.End(t.Context(), kgo.TryCommit) {
				e.copy(letter)
			}
			e.Client().PurgeTopicsFromProducing(e.out)
		}
		e.requireOutput("abc")
	})
}

func TestTransactSessionProducesToRecreatedTopicAfterPurge(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		e.copy("a")
		e.commit()
		_, err := e.cluster.Admin().DeleteTopic(t.Context(), e.out)
		require.NoError(t, err)
		_, err = e.cluster.Admin().CreateTopic(t.Context(), 1, 1, nil, e.out)
		require.NoError(t, err)
		e.Client().PurgeTopicsFromProducing(e.out)
		e.copy("bc")
		e.commit()
		e.requireOutput("bc")
	}, kgo.MaxVersions(kversion.V3_9_0()))
}

func TestTransactSessionProtectsReusedRecords(t *testing.T) {
	const letters = "abcdefgh"
	for _, whilePolling := range []bool{true, false} {
		withETL(t, func(t *testing.T, e *etl) {
			e.read("abc")
			e.commit()
			require.NoError(t, e.Begin())
			var kept []*kgo.Record
			for _, letter := range letters {
				e.cluster.Produce(t, e.in, 0, kafkatest.Values(string(letter)).With(kgo.GzipCompression()))
				polled := e.PollFetches(t.Context()).Records()[0]
				if polled.Topic = e.out; whilePolling {
					e.Produce(t.Context(), polled, nil)
				} else {
					kept = append(kept, polled)
				}
			}
			for _, r := range kept {
				e.Produce(t.Context(), kgo.SliceRecord(r.Value), nil)
			}
			e.commit()
			e.requireOutput(letters)
		}, rcconsumer.ReuseRecords(), kgo.ManualFlushing())
	}
}

func TestBufferedOutputProtectsReusedRecords(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		e.read("abc")
		e.commit()
		c, err := rcconsumer.New(append(e.cluster.Options(), kgo.ConsumeTopics(e.in), kgo.ConsumeStartOffset(kgo.NewOffset().At(4)),
			kgo.DefaultProduceTopic(e.out), kgo.ManualFlushing(), rcconsumer.ReuseRecords())...)
		require.NoError(t, err)
		defer c.Close()
		for _, letter := range "defg" {
			e.cluster.Produce(t, e.in, 0, kafkatest.Values(string(letter)))
			polled := c.PollFetches(t.Context()).Records()[0]
			polled.Topic = e.out
			c.Produce(t.Context(), polled, nil)
		}
		require.NoError(t, c.Flush(t.Context()))
		e.read("defg")
		e.commit()
		e.requireOutput("defg")
	})
}

func TestTransactSessionRejectsMisuse(t *testing.T) {
	for _, opt := range []kgo.Opt{kgo.ConsumerGroup("g"), kgo.TransactionalID("t")} {
		_, err := rcconsumer.NewGroupTransactSession(opt)
		require.ErrorContains(t, err, "requires")
	}
	withETL(t, func(t *testing.T, e *etl) {
		require.ErrorContains(t, e.Begin(), "KIP-447")
		_, err := e.End(t.Context(), kgo.TryCommit)
		require.ErrorContains(t, err, "Begin was not called")
	}, kgo.MaxVersions(kversion.V2_4_0()))
}
