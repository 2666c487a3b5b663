package grouptest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestTransactSessionIdleCommitSkipsPolledRecords(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("a")
		e.RequireCommit()
		e.Copy("bc")
		time.Sleep(10 * time.Second)
		require.EqualValues(t, 1, e.Cluster.Fake().GroupInfo(e.Group).Commits[e.In][0].Offset)
	})
}

// stallIdleCommit copies the input, and then keeps an idle commit waiting for the
// response to a request until resume is called.
func stallIdleCommit(e *rctest.ETL, key kmsg.Key, open bool) (resume func()) {
	e.Copy("abc")
	e.RequireCommit()
	if open {
		require.NoError(e.T, e.Begin())
	}
	lost := e.Link.Lose(-1, key)
	e.AbortUpstream()
	<-lost
	return func() { e.Link.SetRule(nil) }
}

// eachIdleStall runs test during idle commits that use an open transaction or
// precede Begin.
func eachIdleStall(t *testing.T, test func(t *testing.T, e *rctest.ETL, resume func()), opts ...kgo.Opt) {
	for _, key := range []kmsg.Key{kmsg.TxnOffsetCommit, kmsg.EndTxn} {
		for _, open := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s open=%t", key.Name(), open), func(t *testing.T) {
				if !open {
					kafkatest.Slow(t)
				}
				rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
					resume := stallIdleCommit(e, key, open)
					if !open {
						require.NoError(t, e.Begin())
					}
					test(t, e, resume)
				}, opts...)
			})
		}
	}
}

func TestIdleCommitExcludesOutput(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for try, want := range map[kgo.TransactionEndTry]string{kgo.TryCommit: "abc1234", kgo.TryAbort: "abc"} {
		for name, produce := range map[string]func(*rctest.ETL, *kgo.Record){
			"Produce":     func(e *rctest.ETL, r *kgo.Record) { e.Produce(e.T.Context(), r, nil) },
			"ProduceSync": func(e *rctest.ETL, r *kgo.Record) { require.NoError(e.T, e.ProduceSync(e.T.Context(), r).FirstErr()) },
			"Kgo":         func(e *rctest.ETL, r *kgo.Record) { e.Client().Kgo().Produce(e.T.Context(), r, nil) },
		} {
			t.Run(fmt.Sprintf("%s commit=%t", name, try), func(t *testing.T) {
				eachIdleStall(t, func(t *testing.T, e *rctest.ETL, resume func()) {
					began := time.Now()
					e.TryProduce(t.Context(), kgo.StringRecord("1"), nil)
					e.TryProduce(t.Context(), kgo.StringRecord("2"), nil)
					require.Zero(t, time.Since(began), "TryProduce blocked")
					require.EqualValues(t, 2, e.Client().BufferedProduceRecords())
					time.AfterFunc(2*time.Second, resume)
					produce(e, kgo.StringRecord("3"))
					e.TryProduce(t.Context(), kgo.StringRecord("4"), nil)
					require.NoError(t, e.Client().Flush(t.Context()))
					e.RequireEnd(try, bool(try), nil)
					e.RequireOutput(want)
				})
			})
		}
	}
}

func TestIdleCommitDoesNotOutlastContexts(t *testing.T) {
	t.Parallel()
	async := func(ctx context.Context, produce func(context.Context, *kgo.Record, func(*kgo.Record, error))) error {
		result := make(chan error, 1)
		produce(ctx, kgo.StringRecord("late"), func(_ *kgo.Record, err error) { result <- err })
		return <-result
	}
	for name, wait := range map[string]func(context.Context, *rctest.ETL) error{
		"Produce": func(ctx context.Context, e *rctest.ETL) error { return async(ctx, e.Produce) },
		"Kgo":     func(ctx context.Context, e *rctest.ETL) error { return async(ctx, e.Client().Kgo().Produce) },
		"ProduceSync": func(ctx context.Context, e *rctest.ETL) error {
			return e.ProduceSync(ctx, kgo.StringRecord("late")).FirstErr()
		},
		"Flush": func(ctx context.Context, e *rctest.ETL) error {
			e.TryProduce(ctx, kgo.StringRecord("late"), nil)
			return e.Client().Flush(ctx)
		},
		"End": func(ctx context.Context, e *rctest.ETL) error {
			e.TryProduce(e.T.Context(), kgo.StringRecord("late"), nil)
			_, err := e.End(ctx, kgo.TryCommit)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachIdleStall(t, func(t *testing.T, e *rctest.ETL, resume func()) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				began := time.Now()
				err := wait(ctx, e)
				require.Less(t, time.Since(began), 1100*time.Millisecond)
				require.Error(t, err)
				if name != "Kgo" { // kgo may report the lack of a transaction
					require.ErrorIs(t, err, context.DeadlineExceeded)
				}
				resume()
				committed, _ := e.End(t.Context(), kgo.TryCommit)
				require.False(t, committed)
				e.Copy("")
				e.RequireCommit()
				e.RequireOutput("abc")
			})
		})
	}
}

func TestIdleCommitKeepsBufferLimits(t *testing.T) {
	for name, limit := range map[string]kgo.Opt{"records": kgo.MaxBufferedRecords(1), "bytes": kgo.MaxBufferedBytes(3)} {
		t.Run(name, func(t *testing.T) {
			eachIdleStall(t, func(t *testing.T, e *rctest.ETL, resume func()) {
				results := make(chan error, 1)
				for _, value := range []string{"123", "4"} {
					e.TryProduce(t.Context(), kgo.StringRecord(value), func(r *kgo.Record, err error) {
						assert.Equal(t, e.Out, r.Topic)
						assert.Equal(t, t.Context(), r.Context)
						results <- err
					})
				}
				require.ErrorIs(t, <-results, kgo.ErrMaxBuffered)
				require.EqualValues(t, 3, e.Client().BufferedProduceBytes())
				resume()
				e.RequireCommit()
				require.NoError(t, <-results)
				e.RequireOutput("abc123")
			}, limit, kgo.DefaultProduceTopicAlways())
		})
	}
}

func TestAbortBufferedRecordsDuringIdleCommit(t *testing.T) {
	eachIdleStall(t, func(t *testing.T, e *rctest.ETL, resume func()) {
		result := make(chan error, 1)
		e.TryProduce(t.Context(), kgo.StringRecord("1"), func(_ *kgo.Record, err error) { result <- err })
		require.NoError(t, e.Client().AbortBufferedRecords(t.Context()))
		require.ErrorIs(t, <-result, kgo.ErrAborting)
		require.Zero(t, e.Client().BufferedProduceBytes())
		resume()
		e.RequireEnd(kgo.TryCommit, false, kgo.ErrAborting)
		e.RequireOutput("abc")
	})
}

func TestIdleCommitIsReportedAndSurvivesOutage(t *testing.T) {
	eachIdleStall(t, func(t *testing.T, e *rctest.ETL, resume func()) {
		time.Sleep(35 * time.Second)
		require.Contains(t, rctest.Causes(e.Client().Health()), rcconsumer.CauseCommit)
		resume()
		e.WaitCommitted(6)
		e.Cluster.Produce(t, e.In, 0, kafkatest.Values("d"))
		require.NoError(t, e.ProduceSync(t.Context(), kgo.StringRecord(e.Poll(1))).FirstErr())
		e.RequireCommit()
		require.Empty(t, e.Client().Health().Reasons)
		e.RequireOutput("abcd")
	})
}

func TestIdleCommitKeepsCauseOfItsFailure(t *testing.T) {
	t.Parallel()
	eachIdleStall(t, func(t *testing.T, e *rctest.ETL, resume func()) {
		queued := make(chan error, 1)
		e.TryProduce(t.Context(), kgo.StringRecord("1"), func(_ *kgo.Record, err error) { queued <- err })
		for range 2 { // the broker takes the previous epoch for a retry
			e.Cluster.Fence(t, e.Group)
		}
		resume()
		require.ErrorIs(t, <-queued, kerr.ProducerFenced)
		require.ErrorIs(t, e.ProduceSync(t.Context(), kgo.StringRecord("2")).FirstErr(), kerr.ProducerFenced)
		e.RequireEnd(kgo.TryCommit, false, kerr.ProducerFenced)
		require.ErrorIs(t, e.Begin(), kerr.ProducerFenced)
		require.NotErrorIs(t, e.Begin(), rcconsumer.ErrTransactionOutcomeUnknown, "only markers were at stake")
		time.Sleep(10 * time.Minute)
		require.Contains(t, fmt.Sprint(e.Client().Health().Reasons), "PRODUCER_FENCED")
	})
}

func TestIdleCommitDelaysCloseBriefly(t *testing.T) {
	eachIdleStall(t, func(t *testing.T, e *rctest.ETL, _ func()) {
		began := time.Now()
		e.Close()
		require.Less(t, time.Since(began), 5*time.Second)
	})
}

func TestIdleCommitCallsAutoCommitCallback(t *testing.T) {
	type call struct {
		offset int64
		err    error
	}
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		calls := make(chan call, 2)
		e := rctest.NewETL(t, c, rcconsumer.AutoCommitCallback(func(_ *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, _ *kmsg.OffsetCommitResponse, err error) {
			calls <- call{req.Topics[0].Partitions[0].Offset, err}
		}))
		e.Copy("abc")
		e.RequireCommit()
		e.Fail(kmsg.TxnOffsetCommit, kerr.GroupAuthorizationFailed, 1)
		e.AbortUpstream()
		require.ErrorIs(t, (<-calls).err, kerr.GroupAuthorizationFailed)
		require.Equal(t, call{6, nil}, <-calls)
	})
}

func TestIdleCommitFollowsEmptyProduceSync(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("abc")
		e.RequireCommit()
		e.Read("")
		require.Empty(t, e.ProduceSync(t.Context()))
		e.AbortUpstream()
		e.WaitCommitted(6)
	})
}

// kgo would have nothing to commit for a topic with only markers and aborted data.
func TestRealTransactSessionOmitsMarkersOfDeletedTopic(t *testing.T) {
	t.Parallel()
	rctest.EachProtocol(t, func(t *testing.T, c *kafkatest.Cluster, protocol kgo.Opt) {
		e := rctest.NewETL(t, c, protocol, kgo.AutoCommitInterval(time.Hour), kgo.RetryTimeout(5*time.Second))
		deleted := c.Topic(t, kafkatest.TopicConfig{})
		e.Client().AddConsumeTopics(deleted)
		e.Upstream.Produce(t, deleted, 0, kafkatest.Values("x"))
		e.Upstream.Abort(t)
		kafkatest.Wait(t, "the position after the marker", func(context.Context) (string, bool) {
			position, _ := e.Client().Position(deleted, 0)
			return fmt.Sprint(position), position.Next == 2
		})
		e.Client().PauseFetchTopics(deleted) // so that only the commit notices
		_, err := c.Admin().DeleteTopic(t.Context(), deleted)
		require.NoError(t, err)
		kafkatest.Wait(t, "the deletion", func(ctx context.Context) (string, bool) {
			resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, e.Client())
			return fmt.Sprint(err), err == nil && !slices.ContainsFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool { return *t.Topic == deleted })
		})
		e.Read("")
		e.RequireCommit()
		e.Read("a")
		e.RequireCommit()
		e.Copy("bc")
		e.RequireCommit()
		e.RequireOutput("bc")
	})
}

func TestTransactSessionOmitsMarkersOfForbiddenTopic(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("abc")
		e.RequireCommit()
		fault := e.Fail(kmsg.TxnOffsetCommit, kerr.TopicAuthorizationFailed, -1)
		e.AbortUpstream()
		require.NoError(t, fault.Wait(t.Context(), 2))
		e.Copy("")
		e.RequireCommit()
		fault.Remove()
		e.RequireOutput("abc")
	})
}
