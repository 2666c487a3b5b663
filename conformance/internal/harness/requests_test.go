package harness_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
)

// editFirstResponse returns a fault that modifies only the first response of an
// API.
func editFirstResponse(key kmsg.Key, do func(*mutant.Call)) mutant.Fault {
	done := false
	return mutant.Fault{Keys: []kmsg.Key{key}, Response: func(c *mutant.Call) {
		if !done {
			done = true
			do(c)
		}
	}}
}

func setProduceError(code int16) func(*mutant.Call) {
	return func(c *mutant.Call) {
		p := &c.Response.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		p.ErrorCode = code
		p.BaseOffset = -1
	}
}

// writeAndCommit is a scenario body that writes one non-transactional batch and
// commits one transactional batch.
func writeAndCommit(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	t.WriteNonTransactional(p, 1)
	w.Write(p, 2)
	w.Commit()
	_, idle := t.IdleState(p)
	l := t.ReadLog(p)
	t.Precondition(idle && len(l.Batches) == 3, "idle %v, %s", idle, l)
}

func TestProduceWithAmbiguousError(t *testing.T) {
	t.Parallel()
	for _, code := range []*kerr.Error{kerr.NotLeaderForPartition, kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend} {
		t.Run("non-transactional batch, "+code.Message, func(t *testing.T) {
			r, _ := harnesstest.RunWithFault(t, editFirstResponse(kmsg.Produce, setProduceError(code.Code)), nil, harnesstest.NewCase(writeAndCommit))
			require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
		})
		t.Run("non-transactional batch visible late, "+code.Message, func(t *testing.T) {
			rejected, listCalls := false, 0
			fault := mutant.Fault{Keys: []kmsg.Key{kmsg.Produce, kmsg.ListOffsets}, Response: func(c *mutant.Call) {
				if list, ok := c.Response.(*kmsg.ListOffsetsResponse); ok {
					listCalls++
					if listCalls <= 2 {
						list.Topics[0].Partitions[0].Offset = 0
					}
				} else if !rejected {
					rejected = true
					setProduceError(code.Code)(c)
				}
			}}
			r, _ := harnesstest.RunWithFault(t, fault, nil, harnesstest.NewCase(writeAndCommit))
			require.Equal(t, harness.Inconclusive, r.Outcome, harnesstest.FormatFindings(r))
			require.Contains(t, r.Reason, "the retry duplicated the batch")
		})
	}
	t.Run("batch with a producer ID", func(t *testing.T) {
		r, _ := harnesstest.RunWithFault(t, editFirstResponse(kmsg.Produce, setProduceError(kerr.NotEnoughReplicasAfterAppend.Code)), nil, harnesstest.NewCase(func(t *harness.T) {
			p, w := t.NewPartition(), t.NewProducer()
			w.Write(p, 2)
			w.Commit()
			l := t.ReadLog(p)
			t.Precondition(len(l.Batches) == 2, "%s", l)
		}))
		require.Equal(t, harness.Pass, r.Outcome, r.Reason)
	})
	t.Run("rejected and not written", func(t *testing.T) {
		rejected := false
		r, _ := harnesstest.RunWithFault(t, mutant.Fault{Keys: []kmsg.Key{kmsg.Produce}, Request: func(c *mutant.Call) {
			if rejected {
				return
			}
			rejected = true
			req := c.Request.(*kmsg.ProduceRequest)
			resp := req.ResponseKind().(*kmsg.ProduceResponse)
			topic := kmsg.NewProduceResponseTopic()
			topic.Topic = req.Topics[0].Topic
			p := kmsg.NewProduceResponseTopicPartition()
			p.ErrorCode = kerr.NotLeaderForPartition.Code
			p.BaseOffset = -1
			topic.Partitions = append(topic.Partitions, p)
			resp.Topics = append(resp.Topics, topic)
			c.Response = resp
		}}, nil, harnesstest.NewCase(writeAndCommit))
		require.Equal(t, harness.Pass, r.Outcome, r.Reason)
	})
	t.Run("retries time out", func(t *testing.T) {
		fault := mutant.Fault{Keys: []kmsg.Key{kmsg.Produce}, Response: setProduceError(kerr.RequestTimedOut.Code)}
		r, _ := harnesstest.RunWithFault(t, fault, nil, harnesstest.NewCase(writeAndCommit))
		require.Equal(t, harness.Inconclusive, r.Outcome)
		require.Contains(t, r.Reason, "still REQUEST_TIMED_OUT")
		require.Equal(t, harness.CauseUnavailable, r.Cause)
	})
}

// A throttled Fetch response is empty even if the partition has records.
func TestThrottledFetchesAreNotChecked(t *testing.T) {
	throttled := 0
	fault := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
		throttled++
		if throttled%2 == 0 {
			return
		}
		resp := c.Response.(*kmsg.FetchResponse)
		resp.ThrottleMillis = 30
		for i := range resp.Topics {
			for k := range resp.Topics[i].Partitions {
				p := &resp.Topics[i].Partitions[k]
				p.RecordBatches = nil
				p.HighWatermark = 0
				p.LastStableOffset = 9
			}
		}
	}}
	r, _ := harnesstest.RunWithFault(t, fault, nil, harnesstest.NewCase(func(t *harness.T) {
		writeAndCommit(t)
		p := t.FirstPartition()
		t.WantDelivered(p, 0, 0, 1, 2)
	}))
	require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
	require.GreaterOrEqual(t, r.Throttled, 60*time.Millisecond)
}

// laggingLSO returns a fault that holds back the LSO and the read_committed
// records for some time after a marker is written. Each topic takes the next
// duration in lags, and the last duration applies to all remaining topics.
func laggingLSO(lags ...time.Duration) mutant.Fault {
	since, lagOf := map[string]time.Time{}, map[string]time.Duration{}
	return mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
		resp := c.Response.(*kmsg.FetchResponse)
		if c.Request.(*kmsg.FetchRequest).IsolationLevel == model.ReadUncommitted {
			return
		}
		for i := range resp.Topics {
			for k := range resp.Topics[i].Partitions {
				p := &resp.Topics[i].Partitions[k]
				id := string(resp.Topics[i].TopicID[:])
				if since[id].IsZero() && p.HighWatermark >= 4 {
					since[id] = time.Now()
					lagOf[id] = lags[min(len(lagOf), len(lags)-1)]
				}
				if time.Since(since[id]) < lagOf[id] {
					p.LastStableOffset = min(p.LastStableOffset, 1)
					p.RecordBatches = nil
				}
			}
		}
	}}
}

func commitAndCheckLSO(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	t.WriteNonTransactional(p, 1)
	w.Write(p, 2)
	w.Commit()
	t.TryWaitStable(p)
	a := t.Fetch(p, 0, harness.FetchSpec{Isolation: model.ReadCommitted})
	t.WantLSO(a, 4)
	t.Precondition(a.HighWatermark == 4, "HW %d", a.HighWatermark)
	t.WantDelivered(p, 0, 0, 1, 2)
}

func TestLaggingLSOIsALivenessFailure(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	t.Run("in time", func(t *testing.T) {
		r, _ := harnesstest.RunWithFault(t, laggingLSO(4*time.Second), nil, harnesstest.NewCase(commitAndCheckLSO))
		require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
	})
	t.Run("in time, without an explicit wait", func(t *testing.T) {
		r, _ := harnesstest.RunWithFault(t, laggingLSO(4*time.Second), nil, harnesstest.NewCase(func(t *harness.T) {
			p, w := t.NewPartition(), t.NewProducer()
			t.WriteNonTransactional(p, 1)
			w.Write(p, 2)
			w.Commit()
			l := t.WantCommitted(p, 0)
			t.Precondition(l.End == 4, "%s", l)
		}))
		require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
	})
	t.Run("late once", func(t *testing.T) {
		r, _ := harnesstest.RunWithFault(t, laggingLSO(time.Hour, 0), nil, harnesstest.NewCase(commitAndCheckLSO))
		require.Equal(t, harness.Warn, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
		require.Contains(t, r.Reason, "flaky")
	})
	t.Run("never", func(t *testing.T) {
		r, _ := harnesstest.RunWithFault(t, laggingLSO(time.Hour), nil, harnesstest.NewCase(commitAndCheckLSO))
		require.Equal(t, harness.Fail, r.Outcome)
	})
}

// A newly started cluster must first create its internal topics, which takes
// longer than a scenario's usual timeouts.
func TestColdStartWaitsForCoordinator(t *testing.T) {
	t.Parallel()
	var begin time.Time
	fault := mutant.Fault{Keys: []kmsg.Key{kmsg.FindCoordinator}, Response: func(c *mutant.Call) {
		if begin.IsZero() {
			begin = time.Now()
		}
		if time.Since(begin) < 3*harness.SettleTimeout {
			c.Response.(*kmsg.FindCoordinatorResponse).ErrorCode = kerr.CoordinatorNotAvailable.Code
		}
	}}
	r, _ := harnesstest.RunWithFault(t, fault, nil, harnesstest.NewCase(writeAndCommit))
	require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
}

// A broker that is still starting may close the connection instead of responding.
func TestColdStartRetriesDisconnects(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		disconnects := 0
		c.Fake().ControlKey(int16(kmsg.FindCoordinator), func(kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().KeepControl()
			disconnects++
			if disconnects == 5 {
				c.Fake().DropControl()
			}
			return nil, errors.New("the broker is not ready"), true
		})
		r := harnesstest.Run(t.Context(), t, c, nil, harnesstest.NewCase(writeAndCommit)).Results[0]
		require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
	})
}

// A new leader may return OFFSET_OUT_OF_RANGE or OFFSET_NOT_AVAILABLE until its
// high watermark catches up.
func TestNewLeaderErrorsAreRetried(t *testing.T) {
	t.Parallel()
	remaining := 3
	fault := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch, kmsg.ListOffsets}, Response: func(c *mutant.Call) {
		switch resp := c.Response.(type) {
		case *kmsg.FetchResponse:
			if p := &resp.Topics[0].Partitions[0]; remaining > 0 && c.Request.(*kmsg.FetchRequest).IsolationLevel == model.ReadCommitted {
				remaining--
				p.ErrorCode = kerr.OffsetOutOfRange.Code
				p.HighWatermark = -1
				p.LastStableOffset = -1
				p.RecordBatches = nil
			}
		case *kmsg.ListOffsetsResponse:
			if p := &resp.Topics[0].Partitions[0]; remaining == 2 {
				remaining--
				p.ErrorCode = kerr.OffsetNotAvailable.Code
				p.Offset = -1
			}
		}
	}}
	r, _ := harnesstest.RunWithFault(t, fault, nil, harnesstest.NewCase(func(t *harness.T) {
		p := t.NewPartition()
		t.WriteNonTransactional(p, 3)
		t.PreconditionMet()
		t.WantDelivered(p, 0, 0, 1, 2)
	}))
	require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
}

// Fetch responses cannot be verified if the log cannot be read.
func TestUnreadableLogIsInconclusive(t *testing.T) {
	fault := mutant.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *mutant.Call) {
		if c.Request.(*kmsg.FetchRequest).IsolationLevel == model.ReadUncommitted {
			c.Response.(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode = kerr.UnknownServerError.Code
		}
	}}
	r, _ := harnesstest.RunWithFault(t, fault, nil, harnesstest.NewCase(func(t *harness.T) {
		p := t.NewPartition()
		t.WriteNonTransactional(p, 1)
		t.FetchCommitted(p, 0)
		t.PreconditionMet()
	}))
	require.Equal(t, harness.Inconclusive, r.Outcome)
	require.Contains(t, r.Reason, "could not check the invariants")
}

// If a non-transactional batch is appended despite a Produce error, it is not
// written again, and ExpectedLog records its offsets.
func TestExpectedLogTracksAmbiguousWrite(t *testing.T) {
	t.Parallel()
	r, _ := harnesstest.RunWithFault(t, editFirstResponse(kmsg.Produce, setProduceError(kerr.NotLeaderForPartition.Code)), nil, harnesstest.NewCase(func(t *harness.T) {
		b := t.NewExpectedLog()
		b.WriteNonTransactional(2)
		b.WriteNonTransactional(1)
		t.Precondition(t.HighWatermark(b.Partition) == 3, "HW %d", t.HighWatermark(b.Partition))
		b.WantDelivered(0, harness.FetchSpec{})
	}))
	require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
}

// A coordinator may write a duplicate marker at any later time. Any other batch
// past the expected log end offset is a failure.
func TestDuplicateMarkersAreTolerated(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		more func(*harness.T, *harness.Producer, model.Partition)
		want harness.Outcome
	}{
		{"duplicate marker", func(t *harness.T, w *harness.Producer, p model.Partition) {
			t.TryAbortMarker(p, harness.AdminMarker{ProducerID: w.ID, Epoch: w.Epoch})
		}, harness.Pass},
		{"extra record", func(t *harness.T, _ *harness.Producer, p model.Partition) { t.WriteNonTransactional(p, 1) }, harness.Fail},
		{"extra transaction", func(t *harness.T, w *harness.Producer, p model.Partition) {
			w.Write(p, 1)
			w.Abort()
		}, harness.Fail},
	} {
		t.Run(test.name, func(t *testing.T) {
			r, _ := harnesstest.RunWithFault(t, mutant.Fault{}, nil, harnesstest.NewCase(func(t *harness.T) {
				p, w := t.NewPartition(), t.NewProducer()
				w.Write(p, 1)
				w.Abort()
				t.TryWaitStable(p)
				test.more(t, w, p)
				high := t.HighWatermark(p)
				t.Precondition(high > 2, "HW %d", high)
				t.WantLogEnd(p, 2, "an unexpected batch")
				t.WantHighWatermark(t.FetchUncommitted(p, 0), 2)
			}))
			require.Equal(t, test.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
		})
	}
}

// runWithLink runs a scenario body whose connections go through the link.
func runWithLink(t *testing.T, body func(t *harness.T, link *testnet.Link)) (result harness.Result) {
	t.Helper()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		link := testnet.NewLink(c.Dial)
		result = harnesstest.Run(t.Context(), t, c, func(config *harness.Options) {
			config.ClientOpts = append(config.ClientOpts, link.Option())
		}, harnesstest.NewCase(func(t *harness.T) { body(t, link) })).Results[0]
	})
	return result
}

// An occasional disconnect is retried, not treated as a rejection.
func TestRequestIsRetriedAfterDisconnect(t *testing.T) {
	t.Parallel()
	for _, k := range []struct {
		name        string
		disconnects int32
		want        harness.Outcome
	}{
		{"never", 0, harness.Pass},
		{"once", 1, harness.Pass},
		{"always", 1000, harness.Warn},
	} {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			r := runWithLink(t, func(t *harness.T, link *testnet.Link) {
				p, w := t.NewPartition(), t.NewProducer()
				w.Write(p, 1)
				w.Fence()
				t.PreconditionMet()
				link.Lose(k.disconnects, kmsg.EndTxn)
				t.WantRejected(p, "EndTxn of a fenced producer", w.TryEndTxn(true), harness.FencedEndTxnErrors)
				link.SetRule(nil)
			})
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
		})
	}
}

// A repeated EndTxn that gets no response is not treated as rejected.
func TestEndTxnWithoutResponseIsInconclusive(t *testing.T) {
	t.Parallel()
	r := runWithLink(t, func(t *harness.T, link *testnet.Link) {
		p, w := t.NewPartition(), t.NewProducer()
		w.Write(p, 1)
		same := w.EndTxnRequest(true)
		w.Commit()
		t.PreconditionMet()
		link.Lose(1000, kmsg.EndTxn)
		defer link.SetRule(nil)
		w.SendEndTxn(same)
	})
	require.Equal(t, harness.Inconclusive, r.Outcome, harnesstest.FormatFindings(r))
	require.Contains(t, r.Reason, "EndTxn: ")
}
