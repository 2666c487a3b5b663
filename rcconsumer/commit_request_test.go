package rcconsumer_test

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

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// failCommits fails OffsetCommit for the given partitions of [topic] until end
// is called.
func failCommits(env *testEnv, err *kerr.Error, partitions ...int32) (end func()) {
	return env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Topic: topic, Partitions: partitions, Err: err, Count: -1}).Remove
}

func TestCommitResultsMatchKgo(t *testing.T) {
	tests := []struct {
		name    string
		filled  int32 // partitions with records
		opts    []kgo.Opt
		program func(*driver)
	}{
		{"one partition is rejected", 2, []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(100)
			end := failCommits(d.env, kerr.TopicAuthorizationFailed, 1)
			d.commitUncommitted()
			d.logState("one of two committed")
			d.commitSync(d.t.Context(), epochOffsets(1, 2, 2), d.logResult("sync"))
			d.commitRecords(d.polled...)
			end()
			d.commitUncommitted()
			d.logState("both")
		}},
		{"auto-commit is rejected", 2, []kgo.Opt{logAutoCommits()}, func(d *driver) {
			d.poll(100)
			d.poll(100)
			end := failCommits(d.env, kerr.GroupAuthorizationFailed, 0, 1)
			d.awaitAutoCommit()
			d.logState("rejected")
			end()
			d.awaitAutoCommit()
			d.logState("retried")
		}},
		{"rebalance in progress", 2, []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(100)
			end := failCommits(d.env, kerr.RebalanceInProgress, 0, 1)
			d.commitUncommitted()
			end()
			d.logState("rejected")
		}},
		{"async commits are sent in order", 2, []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(100)
			d.commitAsync(d.t.Context(), epochOffsets(1, 2), d.logResult("first"))
			d.commitAsync(d.t.Context(), epochOffsets(1, 5), d.logResult("second"))
			d.commitAsync(d.t.Context(), epochOffsets(1, 4), d.logResult("third"))
			d.commitSync(d.t.Context(), epochOffsets(-1, 4, 1), d.logResult("last"))
			d.commitAsync(d.t.Context(), nil, d.logResult("nothing"))
			d.logf("broker offsets %v", d.brokerOffsets())
		}},
		{"pre-commit function edits the request", 2, []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(100)
			d.logf("%v", d.CommitUncommittedOffsets(beforeCommit(d.t.Context(), func(req *kmsg.OffsetCommitRequest) {
				d.logf("request %v", formatCommitRequest(req))
				ps := req.Topics[0].Partitions
				for i := range ps {
					if ps[i].Partition == 0 {
						ps[i].Offset = 3
						req.Topics[0].Partitions = ps[i : i+1]
						return
					}
				}
			})))
			d.logState("one removed, one changed")
			d.commitSync(beforeCommit(d.t.Context(), func(req *kmsg.OffsetCommitRequest) {
				rp := kmsg.NewOffsetCommitRequestTopicPartition()
				rp.Partition, rp.Offset, rp.LeaderEpoch = 1, 4, 1
				req.Topics[0].Partitions = append(req.Topics[0].Partitions, rp)
			}), epochOffsets(1, 4), d.logResult("one added"))
			d.logState("one added")
			d.logf("%v", d.CommitUncommittedOffsets(kgo.PreCommitFnContext(d.t.Context(), func(*kmsg.OffsetCommitRequest) error { return errors.New("no") })))
			d.commitSync(beforeCommit(d.t.Context(), func(req *kmsg.OffsetCommitRequest) { req.Topics = nil }), epochOffsets(1, 1), d.logResult("emptied"))
			d.logState("none sent")
		}},
		{"seek with a commit in flight", 1, nil, func(d *driver) {
			d.poll(8)
			hold, done := make(chan struct{}), make(chan struct{})
			go func() {
				defer close(done)
				d.logf("%v", d.CommitUncommittedOffsets(beforeCommit(d.t.Context(), func(*kmsg.OffsetCommitRequest) { <-hold })))
			}()
			time.Sleep(settleTime)
			d.SetOffsets(epochOffsets(-1, 2))
			d.logState("after seek")
			close(hold)
			<-done
			d.logState("commit completed")
			d.awaitAutoCommit()
			d.logState("seek target committed")
		}},
		{"auto-commit with a commit in flight", 1, []kgo.Opt{logAutoCommits()}, func(d *driver) {
			d.poll(4)
			hold := make(chan struct{})
			d.commitAsync(beforeCommit(d.t.Context(), func(*kmsg.OffsetCommitRequest) { <-hold }), epochOffsets(1, 2), d.logResult("blocked"))
			d.poll(4)
			d.awaitAutoCommit()
			d.logState("nothing is sent")
			close(hold)
			time.Sleep(settleTime / 2)
			d.logState("only the blocked commit is sent")
			d.awaitAutoCommit()
			d.logState("auto-commit resumes")
		}},
		{"cancelled context", 1, []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(4)
			d.logf("%v", d.CommitUncommittedOffsets(cancelledContext()))
			d.commitSync(cancelledContext(), epochOffsets(1, 2), d.logResult("sync"))
			d.logState("nothing is sent")
		}},
		{"commit in the final revoke callback", 1, []kgo.Opt{withCallbacks(rebalanceCallbacks{
			revoked: func(d *driver, revoked map[string][]int32) {
				d.logf("revoked %v", revoked)
				d.logState("in the callback")
				d.commitSync(d.t.Context(), d.UncommittedOffsets(), d.logResult("sync"))
				d.logState("committed")
			},
		})}, func(d *driver) {
			d.poll(4)
			d.Close()
			d.logf("broker offsets %v", d.brokerOffsets())
		}},
		{"seek in the final revoke callback", 1, []kgo.Opt{withCallbacks(rebalanceCallbacks{
			revoked: func(d *driver, _ map[string][]int32) {
				d.SetOffsets(epochOffsets(-1, 2))
				d.logState("after seek")
				d.commitUncommitted()
			},
		})}, func(d *driver) {
			d.poll(4)
			d.Close()
			d.logf("broker offsets %v", d.brokerOffsets())
		}},
		{"after close", 1, []kgo.Opt{kgo.AutoCommitMarks()}, func(d *driver) {
			d.poll(100)
			d.MarkCommitRecords(d.polled[0])
			d.Close()
			d.logState("closed")
			d.MarkCommitRecords(d.polled...)
			d.SetOffsets(epochOffsets(-1, 2))
			d.commitUncommitted()
			d.commitMarked()
			d.commitRecords(d.polled[0])
			d.commitSync(d.t.Context(), epochOffsets(1, 2), d.logResult("sync"))
			d.logState("after calls on the closed client")
		}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
				for id := range test.filled {
					env.produce(topic, id, values(9)...)
				}
				requireSameAsKgo(t, env, test.program, test.opts...)
			})
		})
	}
}

func TestCommitWithoutGroupMatchesKgo(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		opts := append(env.opts(), kgo.ConsumeTopics(topic))
		cl, err := kgo.NewClient(opts...)
		require.NoError(t, err)
		defer cl.Close()
		ref := env.newDriver(cl)
		ours := env.newDriver(env.consumer(kgo.ConsumeTopics(topic)))
		for _, d := range []*driver{ref, ours} {
			d.poll(1)
			d.commitUncommitted()
			d.commitMarked()
			d.commitRecords(d.polled...)
			d.commitSync(t.Context(), epochOffsets(1, 1), d.logResult("sync"))
			d.commitAsync(t.Context(), epochOffsets(1, 1), d.logResult("async"))
			d.commitSync(t.Context(), nil, d.logResult("nothing"))
			d.MarkCommitRecords(d.polled...)
			d.MarkCommitOffsets(epochOffsets(1, 1))
			d.logState("nothing")
		}
		require.Empty(t, firstDifference(ref.read(), ours.read()))
	})
}

// As in kgo, CommitOffsets returns without waiting for a response.
func TestAsyncCommitDoesNotWaitForAutoCommit(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(9)...)
		hold := make(chan struct{})
		var held atomic.Bool
		ctx := beforeCommit(t.Context(), func(*kmsg.OffsetCommitRequest) { held.Store(true); <-hold })
		c := env.consumer(inGroup(kgo.WithContext(ctx), kgo.GreedyAutoCommit(), kgo.AutoCommitInterval(commitInterval))...)
		readOffsets(t, c, 9)
		time.Sleep(2 * commitInterval)
		require.True(t, held.Load())
		began := time.Now()
		done := make(chan error, 1)
		c.CommitOffsets(t.Context(), epochOffsets(1, 7), func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, _ *kmsg.OffsetCommitResponse, err error) {
			done <- err
		})
		require.Zero(t, time.Since(began))
		close(hold)
		require.NoError(t, <-done)
		require.EqualValues(t, 7, env.committed(0), "commits must be sent in order")
	})
}

// In kgo, a commit with a nil context blocks forever and prevents the member
// from joining or leaving.
func TestCommitAcceptsNilContext(t *testing.T) {
	for name, commit := range map[string]func(*rcconsumer.Consumer, []*kgo.Record) error{
		"CommitUncommittedOffsets": func(c *rcconsumer.Consumer, _ []*kgo.Record) error { return c.CommitUncommittedOffsets(noWait) },
		"CommitRecords":            func(c *rcconsumer.Consumer, rs []*kgo.Record) error { return c.CommitRecords(noWait, rs...) },
		"CommitMarkedOffsets": func(c *rcconsumer.Consumer, rs []*kgo.Record) error {
			c.MarkCommitRecords(rs...)
			return c.CommitMarkedOffsets(noWait)
		},
		"CommitOffsetsSync": func(c *rcconsumer.Consumer, _ []*kgo.Record) error {
			c.CommitOffsetsSync(noWait, epochOffsets(-1, 3), nil)
			return nil
		},
		"CommitOffsets": func(c *rcconsumer.Consumer, _ []*kgo.Record) error {
			result := make(chan error, 1)
			c.CommitOffsets(noWait, epochOffsets(-1, 3), func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, _ *kmsg.OffsetCommitResponse, err error) {
				result <- err
			})
			return <-result
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(3)...)
				c := env.joinedConsumer(kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Hour))
				rs := pollBuffered(t, c, 3)
				done := make(chan error, 1)
				go func() { done <- commit(c, rs) }()
				select {
				case err := <-done:
					require.NoError(t, err)
				case <-time.After(10 * time.Second):
					require.FailNow(t, "the commit did not return")
				}
				require.EqualValues(t, 3, env.committed(0))
			})
		})
	}
}

// waitForSinglePartition waits until c is assigned exactly one partition, and
// returns it.
func waitForSinglePartition(t *testing.T, c *rcconsumer.Consumer) (id int32) {
	t.Helper()
	eventually(t, "one partition", func() bool {
		ps := c.Positions()[topic]
		for id = range ps {
		}
		return len(ps) == 1
	})
	return id
}

// A classic rebalance waits for in-flight commits, but a KIP-848 rebalance does
// not.
func TestDelayedCommitSkipsRevokedPartition(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(9)...)
		env.produce(topic, 1, values(9)...)
		one := env.joinedConsumer(kgo.ServerSideBalancer(), manualCommit)
		rs := pollBuffered(t, one, 0)
		require.Len(t, rs, 18)
		release := startBlockedCommit(one, epochOffsets(1, 3, 4))
		two := env.joinedConsumer(kgo.ServerSideBalancer(), manualCommit)
		revoked := waitForSinglePartition(t, two)
		require.Len(t, pollBuffered(t, two, 0), 9)
		require.NoError(t, two.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, 1-revoked, waitForSinglePartition(t, one))

		got := release()
		require.NoError(t, got.err)
		require.Equal(t, []string{"t/0@3 e1", "t/1@4 e1"}, got.requested)
		want := []string{"t/0 <nil>", "t/1 <nil>"}
		want[revoked] = want[revoked][:len("t/0 ")] + kerr.RebalanceInProgress.Error()
		require.Equal(t, want, got.results)
		require.EqualValues(t, 9, env.committed(revoked), "the new owner's commit must survive")
		require.EqualValues(t, 3+1-revoked, env.committed(1-revoked), "the retained partition must be committed")

		for _, r := range rs {
			if r.Partition == revoked {
				require.ErrorIs(t, one.CommitRecords(t.Context(), r), kerr.RebalanceInProgress, "later commits of the revoked partition must also fail")
				break
			}
		}
		require.EqualValues(t, 9, env.committed(revoked))
	})
}

func TestDelayedCommitSkipsReassignedPartition(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(9)...)
		env.produce(topic, 1, values(9)...)
		one := env.joinedConsumer(kgo.ServerSideBalancer(), manualCommit)
		pollBuffered(t, one, 0)
		release := startBlockedCommit(one, epochOffsets(1, 3, 3))
		two := env.joinedConsumer(kgo.ServerSideBalancer(), manualCommit)
		revoked := waitForSinglePartition(t, two)
		require.Len(t, pollBuffered(t, two, 0), 9)
		require.NoError(t, two.CommitUncommittedOffsets(t.Context()))
		two.Close()
		eventually(t, "both partitions", func() bool { return len(one.Positions()[topic]) == 2 })
		release()
		require.EqualValues(t, 9, env.committed(revoked), "the interim owner's commit must survive")
		require.EqualValues(t, 3, env.committed(1-revoked))
	})
}

func TestCommitOfLostPartitionFails(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(9)...)
		lost := make(chan error, 1)
		c := env.joinedConsumer(manualCommit, rcconsumer.OnPartitionsLost(func(ctx context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
			if len(c.UncommittedOffsets()) > 0 {
				lost <- c.CommitUncommittedOffsets(context.WithoutCancel(ctx))
			}
		}))
		pollBuffered(t, c, 0)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, TopLevel: true})
		require.ErrorIs(t, <-lost, kerr.RebalanceInProgress)
		require.EqualValues(t, -1, env.committed(0))
		require.Equal(t, offsetRange(0, 8), readIgnoringErrors(t, c, 9), "records must be redelivered after the session error")
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.EqualValues(t, 9, env.committed(0))
	})
}

func TestCommitOfUnconsumedTopicIsAllowed(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		require.NoError(t, env.CreateTopic("other", 1, nil))
		c := env.joinedConsumer(manualCommit)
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
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 49), batchtest.Data(50, 99))
		c := env.joinedConsumer(kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
		require.Len(t, pollBuffered(t, c, 0), 100)
		c.PollFetches(cancelledContext())
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 100, env.committed(0))
		env.update(func() { stub.log, stub.lso, stub.hw = stub.log[:1], 50, 50 })
		var loss *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &loss)
		require.EqualValues(t, 50, loss.ResetTo)
		require.EqualValues(t, 50, position(c).Next)
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 50, env.committed(0))
	})
}
