package grouptest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// failCommits fails OffsetCommit for the given partitions of [rctest.Topic] until end
// is called.
func failCommits(env *rctest.Env, err *kerr.Error, partitions ...int32) (end func()) {
	return env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Topic: rctest.Topic, Partitions: partitions, Err: err, Count: -1}).Remove
}

func TestCommitResultsMatchKgo(t *testing.T) {
	tests := []struct {
		name    string
		filled  int32 // partitions with records
		opts    []kgo.Opt
		program func(*rctest.Driver)
	}{
		{"one partition is rejected", 2, []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(100)
			end := failCommits(d.Env, kerr.TopicAuthorizationFailed, 1)
			d.LogCommitUncommitted()
			d.LogState("one of two committed")
			d.CommitSync(d.T.Context(), rctest.EpochOffsets(1, 2, 2), d.LogResult("sync"))
			d.LogCommitRecords(d.Polled...)
			end()
			d.LogCommitUncommitted()
			d.LogState("both")
		}},
		{"auto-commit is rejected", 2, []kgo.Opt{rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.Poll(100)
			d.Poll(100)
			end := failCommits(d.Env, kerr.GroupAuthorizationFailed, 0, 1)
			d.AwaitAutoCommit()
			d.LogState("rejected")
			end()
			d.AwaitAutoCommit()
			d.LogState("retried")
		}},
		{"rebalance in progress", 2, []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(100)
			end := failCommits(d.Env, kerr.RebalanceInProgress, 0, 1)
			d.LogCommitUncommitted()
			end()
			d.LogState("rejected")
		}},
		{"async commits are sent in order", 2, []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(100)
			d.CommitAsync(d.T.Context(), rctest.EpochOffsets(1, 2), d.LogResult("first"))
			d.CommitAsync(d.T.Context(), rctest.EpochOffsets(1, 5), d.LogResult("second"))
			d.CommitAsync(d.T.Context(), rctest.EpochOffsets(1, 4), d.LogResult("third"))
			d.CommitSync(d.T.Context(), rctest.EpochOffsets(-1, 4, 1), d.LogResult("last"))
			d.CommitAsync(d.T.Context(), nil, d.LogResult("nothing"))
			d.Logf("broker offsets %v", d.BrokerOffsets())
		}},
		{"pre-commit function edits the request", 2, []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(100)
			d.Logf("%v", d.CommitUncommittedOffsets(rctest.BeforeCommit(d.T.Context(), func(req *kmsg.OffsetCommitRequest) {
				d.Logf("request %v", rctest.FormatCommitRequest(req))
				ps := req.Topics[0].Partitions
				for i := range ps {
					if ps[i].Partition == 0 {
						ps[i].Offset = 3
						req.Topics[0].Partitions = ps[i : i+1]
						return
					}
				}
			})))
			d.LogState("one removed, one changed")
			d.CommitSync(rctest.BeforeCommit(d.T.Context(), func(req *kmsg.OffsetCommitRequest) {
				rp := kmsg.NewOffsetCommitRequestTopicPartition()
				rp.Partition = 1
				rp.Offset = 4
				rp.LeaderEpoch = 1
				req.Topics[0].Partitions = append(req.Topics[0].Partitions, rp)
			}), rctest.EpochOffsets(1, 4), d.LogResult("one added"))
			d.LogState("one added")
			d.Logf("%v", d.CommitUncommittedOffsets(kgo.PreCommitFnContext(d.T.Context(), func(*kmsg.OffsetCommitRequest) error { return errors.New("no") })))
			d.CommitSync(rctest.BeforeCommit(d.T.Context(), func(req *kmsg.OffsetCommitRequest) { req.Topics = nil }), rctest.EpochOffsets(1, 1), d.LogResult("emptied"))
			d.LogState("none sent")
		}},
		{"seek with a commit in flight", 1, nil, func(d *rctest.Driver) {
			d.Poll(8)
			hold, done := make(chan struct{}), make(chan struct{})
			go func() {
				defer close(done)
				d.Logf("%v", d.CommitUncommittedOffsets(rctest.BeforeCommit(d.T.Context(), func(*kmsg.OffsetCommitRequest) { <-hold })))
			}()
			time.Sleep(rctest.SettleTime)
			d.SetOffsets(rctest.EpochOffsets(-1, 2))
			d.LogState("after seek")
			close(hold)
			<-done
			d.LogState("commit completed")
			d.AwaitAutoCommit()
			d.LogState("seek target committed")
		}},
		{"auto-commit with a commit in flight", 1, []kgo.Opt{rctest.LogAutoCommits()}, func(d *rctest.Driver) {
			d.Poll(4)
			hold := make(chan struct{})
			d.CommitAsync(rctest.BeforeCommit(d.T.Context(), func(*kmsg.OffsetCommitRequest) { <-hold }), rctest.EpochOffsets(1, 2), d.LogResult("blocked"))
			d.Poll(4)
			d.AwaitAutoCommit()
			d.LogState("nothing is sent")
			close(hold)
			time.Sleep(rctest.SettleTime / 2)
			d.LogState("only the blocked commit is sent")
			d.AwaitAutoCommit()
			d.LogState("auto-commit resumes")
		}},
		{"cancelled context", 1, []kgo.Opt{rctest.ManualCommit}, func(d *rctest.Driver) {
			d.Poll(4)
			d.Logf("%v", d.CommitUncommittedOffsets(rctest.CancelledContext()))
			d.CommitSync(rctest.CancelledContext(), rctest.EpochOffsets(1, 2), d.LogResult("sync"))
			d.LogState("nothing is sent")
		}},
		{"commit in the final revoke callback", 1, []kgo.Opt{rctest.WithCallbacks(rctest.RebalanceCallbacks{
			Revoked: func(d *rctest.Driver, revoked map[string][]int32) {
				d.Logf("revoked %v", revoked)
				d.LogState("in the callback")
				d.CommitSync(d.T.Context(), d.UncommittedOffsets(), d.LogResult("sync"))
				d.LogState("committed")
			},
		})}, func(d *rctest.Driver) {
			d.Poll(4)
			d.Close()
			d.Logf("broker offsets %v", d.BrokerOffsets())
		}},
		{"seek in the final revoke callback", 1, []kgo.Opt{rctest.WithCallbacks(rctest.RebalanceCallbacks{
			Revoked: func(d *rctest.Driver, _ map[string][]int32) {
				d.SetOffsets(rctest.EpochOffsets(-1, 2))
				d.LogState("after seek")
				d.LogCommitUncommitted()
			},
		})}, func(d *rctest.Driver) {
			d.Poll(4)
			d.Close()
			d.Logf("broker offsets %v", d.BrokerOffsets())
		}},
		{"after close", 1, []kgo.Opt{kgo.AutoCommitMarks()}, func(d *rctest.Driver) {
			d.Poll(100)
			d.MarkCommitRecords(d.Polled[0])
			d.Close()
			d.LogState("closed")
			d.MarkCommitRecords(d.Polled...)
			d.SetOffsets(rctest.EpochOffsets(-1, 2))
			d.LogCommitUncommitted()
			d.LogCommitMarked()
			d.LogCommitRecords(d.Polled[0])
			d.CommitSync(d.T.Context(), rctest.EpochOffsets(1, 2), d.LogResult("sync"))
			d.LogState("after calls on the closed client")
		}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				for id := range test.filled {
					env.Produce(rctest.Topic, id, rctest.Values(9)...)
				}
				rctest.RequireSameAsKgo(t, env, test.program, test.opts...)
			})
		})
	}
}

func TestCommitWithoutGroupMatchesKgo(t *testing.T) {
	kgotest.SkipUnlessTested(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		opts := append(env.Options(), kgo.ConsumeTopics(rctest.Topic))
		cl, err := kgo.NewClient(opts...)
		require.NoError(t, err)
		defer cl.Close()
		ref := env.NewDriver(cl)
		ours := env.NewDriver(env.Consumer(kgo.ConsumeTopics(rctest.Topic)))
		for _, d := range []*rctest.Driver{ref, ours} {
			d.Poll(1)
			d.LogCommitUncommitted()
			d.LogCommitMarked()
			d.LogCommitRecords(d.Polled...)
			d.CommitSync(t.Context(), rctest.EpochOffsets(1, 1), d.LogResult("sync"))
			d.CommitAsync(t.Context(), rctest.EpochOffsets(1, 1), d.LogResult("async"))
			d.CommitSync(t.Context(), nil, d.LogResult("nothing"))
			d.MarkCommitRecords(d.Polled...)
			d.MarkCommitOffsets(rctest.EpochOffsets(1, 1))
			d.LogState("nothing")
		}
		require.Empty(t, rctest.FirstDifference(ref.Lines(), ours.Lines()))
	})
}

// As in kgo, CommitOffsets returns without waiting for a response.
func TestAsyncCommitDoesNotWaitForAutoCommit(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(9)...)
		hold := make(chan struct{})
		var held atomic.Bool
		ctx := rctest.BeforeCommit(t.Context(), func(*kmsg.OffsetCommitRequest) { held.Store(true); <-hold })
		c := env.Consumer(rctest.InGroup(kgo.WithContext(ctx), kgo.GreedyAutoCommit(), kgo.AutoCommitInterval(rctest.CommitInterval))...)
		rctest.ReadOffsets(t, c, 9)
		time.Sleep(2 * rctest.CommitInterval)
		require.True(t, held.Load())
		began := time.Now()
		done := make(chan error, 1)
		c.CommitOffsets(t.Context(), rctest.EpochOffsets(1, 7), func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, _ *kmsg.OffsetCommitResponse, err error) {
			done <- err
		})
		require.Zero(t, time.Since(began))
		close(hold)
		require.NoError(t, <-done)
		require.EqualValues(t, 7, env.Committed(0), "commits must be sent in order")
	})
}

// In kgo, a commit with a nil context blocks forever and prevents the member
// from joining or leaving.
func TestCommitAcceptsNilContext(t *testing.T) {
	for name, commit := range map[string]func(*rcconsumer.Consumer, []*kgo.Record) error{
		"CommitUncommittedOffsets": func(c *rcconsumer.Consumer, _ []*kgo.Record) error { return c.CommitUncommittedOffsets(rctest.NoWait) },
		"CommitRecords":            func(c *rcconsumer.Consumer, rs []*kgo.Record) error { return c.CommitRecords(rctest.NoWait, rs...) },
		"CommitMarkedOffsets": func(c *rcconsumer.Consumer, rs []*kgo.Record) error {
			c.MarkCommitRecords(rs...)
			return c.CommitMarkedOffsets(rctest.NoWait)
		},
		"CommitOffsetsSync": func(c *rcconsumer.Consumer, _ []*kgo.Record) error {
			c.CommitOffsetsSync(rctest.NoWait, rctest.EpochOffsets(-1, 3), nil)
			return nil
		},
		"CommitOffsets": func(c *rcconsumer.Consumer, _ []*kgo.Record) error {
			result := make(chan error, 1)
			c.CommitOffsets(rctest.NoWait, rctest.EpochOffsets(-1, 3), func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, _ *kmsg.OffsetCommitResponse, err error) {
				result <- err
			})
			return <-result
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(3)...)
				c := env.JoinedConsumer(kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Hour))
				rs := rctest.PollBuffered(t, c, 3)
				done := make(chan error, 1)
				go func() { done <- commit(c, rs) }()
				select {
				case err := <-done:
					require.NoError(t, err)
				case <-time.After(10 * time.Second):
					require.FailNow(t, "the commit did not return")
				}
				require.EqualValues(t, 3, env.Committed(0))
			})
		})
	}
}

// waitForSinglePartition waits until c is assigned exactly one partition, and
// returns it.
func waitForSinglePartition(t *testing.T, c *rcconsumer.Consumer) (id int32) {
	t.Helper()
	rctest.Eventually(t, "one partition", func() bool {
		ps := c.Positions()[rctest.Topic]
		for id = range ps {
		}
		return len(ps) == 1
	})
	return id
}

// A classic rebalance waits for in-flight commits, but a KIP-848 rebalance does
// not.
func TestDelayedCommitSkipsRevokedPartition(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(9)...)
		env.Produce(rctest.Topic, 1, rctest.Values(9)...)
		one := env.JoinedConsumer(kgo.ServerSideBalancer(), rctest.ManualCommit)
		rs := rctest.PollBuffered(t, one, 0)
		require.Len(t, rs, 18)
		release := rctest.StartBlockedCommit(one, rctest.EpochOffsets(1, 3, 4))
		two := env.JoinedConsumer(kgo.ServerSideBalancer(), rctest.ManualCommit)
		revoked := waitForSinglePartition(t, two)
		require.Len(t, rctest.PollBuffered(t, two, 0), 9)
		require.NoError(t, two.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, 1-revoked, waitForSinglePartition(t, one))

		got := release()
		require.NoError(t, got.Err)
		require.Equal(t, []string{"t/0@3 e1", "t/1@4 e1"}, got.Requested)
		want := []string{"t/0 <nil>", "t/1 <nil>"}
		want[revoked] = want[revoked][:len("t/0 ")] + kerr.RebalanceInProgress.Error()
		require.Equal(t, want, got.Results)
		require.EqualValues(t, 9, env.Committed(revoked), "the new owner's commit must survive")
		require.EqualValues(t, 3+1-revoked, env.Committed(1-revoked), "the retained partition must be committed")

		for _, r := range rs {
			if r.Partition == revoked {
				require.ErrorIs(t, one.CommitRecords(t.Context(), r), kerr.RebalanceInProgress, "later commits of the revoked partition must also fail")
				break
			}
		}
		require.EqualValues(t, 9, env.Committed(revoked))
	})
}

func TestDelayedCommitSkipsReassignedPartition(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(9)...)
		env.Produce(rctest.Topic, 1, rctest.Values(9)...)
		one := env.JoinedConsumer(kgo.ServerSideBalancer(), rctest.ManualCommit)
		rctest.PollBuffered(t, one, 0)
		release := rctest.StartBlockedCommit(one, rctest.EpochOffsets(1, 3, 3))
		two := env.JoinedConsumer(kgo.ServerSideBalancer(), rctest.ManualCommit)
		revoked := waitForSinglePartition(t, two)
		require.Len(t, rctest.PollBuffered(t, two, 0), 9)
		require.NoError(t, two.CommitUncommittedOffsets(t.Context()))
		two.Close()
		rctest.Eventually(t, "both partitions", func() bool { return len(one.Positions()[rctest.Topic]) == 2 })
		release()
		require.EqualValues(t, 9, env.Committed(revoked), "the interim owner's commit must survive")
		require.EqualValues(t, 3, env.Committed(1-revoked))
	})
}

func TestCommitOfLostPartitionFails(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(9)...)
		lost := make(chan error, 1)
		c := env.JoinedConsumer(rctest.ManualCommit, rcconsumer.OnPartitionsLost(func(ctx context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
			if len(c.UncommittedOffsets()) > 0 {
				lost <- c.CommitUncommittedOffsets(context.WithoutCancel(ctx))
			}
		}))
		rctest.PollBuffered(t, c, 0)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, TopLevel: true})
		require.ErrorIs(t, <-lost, kerr.RebalanceInProgress)
		require.EqualValues(t, -1, env.Committed(0))
		require.Equal(t, rctest.OffsetRange(0, 8), rctest.ReadIgnoringErrors(t, c, 9), "records must be redelivered after the session error")
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.EqualValues(t, 9, env.Committed(0))
	})
}

func TestCommitOfUnconsumedTopicIsAllowed(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.CreateTopic("other", 1, nil))
		c := env.JoinedConsumer(rctest.ManualCommit)
		var err error
		c.CommitOffsetsSync(t.Context(), map[string]map[int32]kgo.EpochOffset{"other": {0: {Epoch: -1, Offset: 7}}},
			func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, failed error) {
				if err = failed; err == nil {
					err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
				}
			})
		require.NoError(t, err)
		require.EqualValues(t, 7, env.GroupInfo("g").Commits["other"][0].Offset)
	})
}

func TestCommitRewindsAfterDataLoss(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 49), batchtest.Data(50, 99))
		c := env.JoinedConsumer(kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
		require.Len(t, rctest.PollBuffered(t, c, 0), 100)
		c.PollFetches(rctest.CancelledContext())
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 100, env.Committed(0))
		env.Update(func() {
			stub.Log = stub.Log[:1]
			stub.LSO = 50
			stub.HW = 50
		})
		var loss *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &loss)
		require.EqualValues(t, 50, loss.ResetTo)
		require.EqualValues(t, 50, rctest.Position(c).Next)
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 50, env.Committed(0))
	})
}
