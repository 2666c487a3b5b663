package grouptest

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

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestRealTransactSessionCommitsRewindsAndReachesZeroLag(t *testing.T) {
	t.Parallel()
	rctest.EachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := rctest.NewETL(t, c, protocol)
		e.Copy("ab")
		e.RequireEnd(kgo.TryAbort, false, nil)
		e.Copy("a")
		e.RequireCommit()
		require.EqualValues(t, 1, e.Client().CommittedOffsets()[e.In][0].Offset)
		e.Read("b") // filtered out
		e.RequireCommit()
		e.WaitCommitted(2)
		e.Copy("c")
		e.RequireEnd(kgo.TryAbort, false, nil)
		e.Copy("c")
		e.RequireCommit()
		require.Nil(t, e.Client().UncommittedOffsets())
		e.Upstream.Produce(t, e.In, 0, kafkatest.Values("x", "y"))
		e.Upstream.Abort(t)
		e.RequireOutput("ac")
	})
}

func TestRealTransactSessionNeverCommitsWhenFencedOrTimedOut(t *testing.T) {
	t.Parallel()
	rctest.EachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := rctest.NewETL(t, c, protocol, kgo.TransactionTimeout(3*time.Second))
		for _, fault := range []func(){func() { c.WaitLSO(t, e.Out, 0, 2) }, func() { c.Fence(t, e.Group) }} {
			e.Copy("abc")
			fault()
			committed, err := e.End(t.Context(), kgo.TryCommit)
			require.False(t, committed)
			require.Error(t, err)
			e.Close()
			e.Start(protocol)
		}
		e.Copy("abc")
		e.RequireCommit()
		e.RequireOutput("abc")
	})
}

func TestTransactSessionAbortAfterSeek(t *testing.T) {
	rctest.WithETL(t, func(_ *testing.T, e *rctest.ETL) {
		seek := func(to int64) {
			e.Client().SetOffsets(map[string]map[int32]kgo.EpochOffset{e.In: {0: {Epoch: -1, Offset: to}}})
		}
		e.Read("b")
		seek(3)
		e.RequireEnd(kgo.TryAbort, false, nil)
		e.Read("b")
		seek(0)
		e.RequireEnd(kgo.TryAbort, false, nil)
		seek(2)
		e.RequireEnd(kgo.TryAbort, false, nil)
		e.Read("b")
		e.RequireCommit()
		seek(0)
		e.Read("ab") // ends at the committed offset
		e.RequireCommit()
		e.Read("c")
		e.RequireEnd(kgo.TryAbort, false, nil)
		e.Read("c")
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
		for output, process := range map[string]func(*rctest.ETL, string){"a": (*rctest.ETL).Copy, "": (*rctest.ETL).Read} {
			t.Run(fmt.Sprintf("%s %s output=%q", tt.key.Name(), tt.err.Message, output), func(t *testing.T) {
				kafkatest.SlowCase(t, 4)
				rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
					process(e, "a")
					fault := e.Fail(tt.key, tt.err, 1)
					e.RequireEnd(kgo.TryCommit, tt.committed, tt.want)
					require.Equal(t, 1, fault.Hits())
					if !tt.committed {
						process(e, "a")
						e.RequireCommit()
					}
					e.Read("b")
					e.RequireCommit()
					e.Copy("c")
					e.RequireCommit()
					e.RequireOutput(output + "c")
				}, kgo.MaxVersions(kversion.V3_9_0()))
			})
		}
	}
}

// Without output, a commit follows the previous one so closely that it often meets
// that transaction's markers.
func TestTransactSessionWaitsBrieflyForMarkers(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Read("a")
		e.Fail(kmsg.TxnOffsetCommit, kerr.ConcurrentTransactions, 1)
		began := time.Now()
		e.RequireCommit()
		require.Less(t, time.Since(began), time.Second)
	}, kgo.ConcurrentTransactionsBackoff(time.Second))
}

// A request that names its topic would commit the old offset in the new topic.
func TestTransactSessionDoesNotRetryIntoRecreatedTopic(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("abc")
		e.Client().PauseFetchTopics(e.In) // so that only the commit notices
		_, err := e.Cluster.Admin().DeleteTopic(t.Context(), e.In)
		require.NoError(t, err)
		recreated := make(chan error, 1)
		time.AfterFunc(100*time.Millisecond, func() {
			_, err := e.Cluster.Admin().CreateTopic(t.Context(), 1, 1, nil, e.In)
			recreated <- err
		})
		e.Fail(kmsg.TxnOffsetCommit, kerr.UnknownTopicOrPartition, 1)
		e.RequireEnd(kgo.TryCommit, false, kerr.UnknownTopicID)
		require.NoError(t, <-recreated)
		require.Empty(t, e.Cluster.Fake().GroupInfo(e.Group).Commits[e.In])
	}, kgo.MaxVersions(kversion.V3_9_0()))
}

func TestTransactSessionPinsTxnOffsetCommitVersion(t *testing.T) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.EndTxn.Int16(), 4) // disables KIP-890 in kgo
	rctest.WithETL(t, func(_ *testing.T, e *rctest.ETL) {
		e.Cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit}, When: func(r kmsg.Request) bool { return r.GetVersion() != 4 }})
		e.Copy("abc")
		e.RequireCommit()
	}, kgo.MaxVersions(versions))
}

func TestTransactSessionAfterFailedRecord(t *testing.T) {
	copyWithFailure := func(e *rctest.ETL) {
		e.Copy("abc")
		e.Produce(e.T.Context(), kgo.SliceRecord(make([]byte, 2000)), nil)
	}
	rctest.WithETL(t, func(_ *testing.T, e *rctest.ETL) {
		copyWithFailure(e)
		e.RequireEnd(kgo.TryCommit, false, kerr.MessageTooLarge)
		e.Copy("abc")
		e.RequireCommit()
		e.RequireOutput("abc")
	}, kgo.MaxBufferedBytes(1000))
	rctest.WithETL(t, func(_ *testing.T, e *rctest.ETL) {
		copyWithFailure(e)
		e.RequireCommit()
		e.RequireOutput("abc")
	}, kgo.MaxBufferedBytes(1000), rcconsumer.CommitDespiteProduceErrors())
}

func TestTransactSessionAppliesPreTxnCommitFn(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		end := func(metadata string, veto error) {
			committed, err := e.End(kgo.PreTxnCommitFnContext(t.Context(), func(req *kmsg.TxnOffsetCommitRequest) error {
				req.Topics[0].Partitions[0].Metadata = &metadata
				return veto
			}), kgo.TryCommit)
			require.ErrorIs(t, err, veto)
			require.Equal(t, veto == nil, committed)
		}
		e.Copy("a")
		end("", errors.New("veto"))
		e.Copy("a")
		end("", context.DeadlineExceeded)
		e.Copy("a")
		end("with output", nil)
		require.Equal(t, "with output", e.WaitCommitted(1))
		e.Read("b")
		end("without", nil)
		require.Equal(t, "without", e.WaitCommitted(2))
	})
}

func TestRealTransactSessionAbortsAfterPurge(t *testing.T) {
	t.Parallel()
	rctest.EachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := rctest.NewETL(t, c, protocol)
		e.Copy("abc")
		e.Client().Kgo().PurgeTopicsFromProducing(e.Out)
		committed, err := e.End(t.Context(), kgo.TryCommit)
		require.ErrorContains(t, err, "purged")
		require.False(t, committed)
		e.Read("abc") // must not commit the record of the previous transaction
		e.RequireCommit()
		e.RequireOutput("")
	})
}

// After the purge, the second record has the sequence number of the first, and the
// broker acknowledges it without writing it.
func TestRealTransactSessionAbortsAfterDiscardedRecord(t *testing.T) {
	t.Parallel()
	rctest.EachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := rctest.NewETL(t, c, protocol, rcconsumer.CommitDespiteProduceErrors())
		e.Copy("ab")
		e.Client().PurgeTopicsFromProducing(e.Out)
		require.NoError(t, e.ProduceSync(t.Context(), kgo.StringRecord("lost")).FirstErr())
		committed, err := e.End(t.Context(), kgo.TryCommit)
		require.ErrorContains(t, err, "a record is missing")
		require.False(t, committed)
	})
}

func TestRealTransactSessionLosesNothingAfterPurgeBetweenTransactions(t *testing.T) {
	t.Parallel()
	rctest.EachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := rctest.NewETL(t, c, protocol)
		for _, letter := range []string{"a", "b", "c"} {
			e.Copy(letter)
			for committed, _ := e.End(t.Context(), kgo.TryCommit); !committed; committed, _ = e.End(t.Context(), kgo.TryCommit) {
				e.Copy(letter)
			}
			e.Client().PurgeTopicsFromProducing(e.Out)
		}
		e.RequireOutput("abc")
	})
}

func TestTransactSessionProducesToRecreatedTopicAfterPurge(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("a")
		e.RequireCommit()
		_, err := e.Cluster.Admin().DeleteTopic(t.Context(), e.Out)
		require.NoError(t, err)
		_, err = e.Cluster.Admin().CreateTopic(t.Context(), 1, 1, nil, e.Out)
		require.NoError(t, err)
		e.Client().PurgeTopicsFromProducing(e.Out)
		e.Copy("bc")
		e.RequireCommit()
		e.RequireOutput("bc")
	}, kgo.MaxVersions(kversion.V3_9_0()))
}

func TestTransactSessionProtectsReusedRecords(t *testing.T) {
	const letters = "abcdefgh"
	for _, whilePolling := range []bool{true, false} {
		rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
			e.Read("abc")
			e.RequireCommit()
			require.NoError(t, e.Begin())
			var kept []*kgo.Record
			for _, letter := range letters {
				e.Cluster.Produce(t, e.In, 0, kafkatest.Values(string(letter)).With(kgo.GzipCompression()))
				polled := e.PollFetches(t.Context()).Records()[0]
				polled.Topic = e.Out
				if whilePolling {
					e.Produce(t.Context(), polled, nil)
				} else {
					kept = append(kept, polled)
				}
			}
			for _, r := range kept {
				e.Produce(t.Context(), kgo.SliceRecord(r.Value), nil)
			}
			e.RequireCommit()
			e.RequireOutput(letters)
		}, rcconsumer.ReuseRecords(), kgo.ManualFlushing())
	}
}

func TestBufferedOutputProtectsReusedRecords(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Read("abc")
		e.RequireCommit()
		c, err := rcconsumer.New(append(e.Cluster.Options(), kgo.ConsumeTopics(e.In), kgo.ConsumeStartOffset(kgo.NewOffset().At(4)),
			kgo.DefaultProduceTopic(e.Out), kgo.ManualFlushing(), rcconsumer.ReuseRecords())...)
		require.NoError(t, err)
		defer c.Close()
		for _, letter := range "defg" {
			e.Cluster.Produce(t, e.In, 0, kafkatest.Values(string(letter)))
			polled := c.PollFetches(t.Context()).Records()[0]
			polled.Topic = e.Out
			c.Produce(t.Context(), polled, nil)
		}
		require.NoError(t, c.Flush(t.Context()))
		e.Read("defg")
		e.RequireCommit()
		e.RequireOutput("defg")
	})
}

func TestTransactSessionRejectsMisuse(t *testing.T) {
	for _, opt := range []kgo.Opt{kgo.ConsumerGroup("g"), kgo.TransactionalID("t")} {
		_, err := rcconsumer.NewGroupTransactSession(opt)
		require.ErrorContains(t, err, "requires")
	}
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		require.ErrorContains(t, e.Begin(), "KIP-447")
		_, err := e.End(t.Context(), kgo.TryCommit)
		require.ErrorContains(t, err, "Begin was not called")
	}, kgo.MaxVersions(kversion.V2_4_0()))
}
