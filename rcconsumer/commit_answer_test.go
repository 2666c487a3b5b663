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

	"example.com/readcommitted/rcconsumer"
)

// beforeCommit returns a context that makes kgo call fn before it sends an
// OffsetCommit.
func beforeCommit(ctx context.Context, fn func(*kmsg.OffsetCommitRequest)) context.Context {
	return kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		fn(req)
		return nil
	})
}

// failCommits fails OffsetCommit for the given partitions of [topic] until end
// is called.
func (env *testEnv) failCommits(err *kerr.Error, partitions ...int32) (end func()) {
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
			end := d.env.failCommits(kerr.TopicAuthorizationFailed, 1)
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
			end := d.env.failCommits(kerr.GroupAuthorizationFailed, 0, 1)
			d.awaitAutoCommit()
			d.logState("rejected")
			end()
			d.awaitAutoCommit()
			d.logState("retried")
		}},
		{"rebalance in progress", 2, []kgo.Opt{manualCommit}, func(d *driver) {
			d.poll(100)
			end := d.env.failCommits(kerr.RebalanceInProgress, 0, 1)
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
		ref := &driver{groupClient: cl, t: t, env: env, transcript: new(transcript)}
		ours := &driver{groupClient: env.consumer(kgo.ConsumeTopics(topic)), t: t, env: env, isConsumer: true, transcript: new(transcript)}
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
		require.Empty(t, firstDifference(ref.lines, ours.lines))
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
