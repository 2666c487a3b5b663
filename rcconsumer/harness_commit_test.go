package rcconsumer_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// commitInterval is the auto-commit interval of the commit tests.
const commitInterval = time.Second

// settleTime is long enough for background work to finish. Its small multiples
// never coincide with an auto-commit, because simultaneous timers fire in an
// unspecified order.
const settleTime = commitInterval/5 + time.Millisecond + time.Nanosecond

var manualCommit = kgo.DisableAutoCommit()

// committed returns the test group's committed offset, or -1 if there is none.
func (env *testEnv) committed(partition int32) int64 {
	if g := env.GroupInfo("g"); g != nil {
		if c, ok := g.Commits[topic][partition]; ok {
			return c.Offset
		}
	}
	return -1
}

// storeCommit commits an offset for the test group without joining it.
func (env *testEnv) storeCommit(at int64, metadata string) {
	env.t.Helper()
	var all kadm.Offsets
	all.Add(kadm.Offset{Topic: topic, At: at, LeaderEpoch: -1, Metadata: metadata})
	require.NoError(env.t, kadm.NewClient(env.kgoClient()).CommitAllOffsets(env.t.Context(), "g", all))
}

// epochOffsets maps partition i of [topic] to all[i] with the given leader epoch.
func epochOffsets(epoch int32, all ...int64) map[string]map[int32]kgo.EpochOffset {
	ps := make(map[int32]kgo.EpochOffset)
	for id, o := range all {
		ps[int32(id)] = kgo.EpochOffset{Epoch: epoch, Offset: o}
	}
	return map[string]map[int32]kgo.EpochOffset{topic: ps}
}

// commitError commits an offset for partition 0 and returns the request or
// partition error.
func commitError(c *rcconsumer.Consumer, offset int64) (err error) {
	c.CommitOffsetsSync(context.Background(), map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: offset}}},
		func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, failed error) {
			if err = failed; err == nil {
				err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
			}
		})
	return err
}

// beforeCommit returns a context that makes kgo call fn before it sends an
// OffsetCommit.
func beforeCommit(ctx context.Context, fn func(*kmsg.OffsetCommitRequest)) context.Context {
	return kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		fn(req)
		return nil
	})
}

// commitResult holds the arguments of a commit callback.
type commitResult struct {
	requested, results []string
	err                error
}

// startBlockedCommit starts a commit and blocks it just before it is sent.
// release unblocks it and returns the result.
func startBlockedCommit(c *rcconsumer.Consumer, offsets map[string]map[int32]kgo.EpochOffset) (release func() commitResult) {
	hold, done := make(chan struct{}), make(chan commitResult, 1)
	ctx := beforeCommit(context.Background(), func(*kmsg.OffsetCommitRequest) { <-hold })
	go c.CommitOffsetsSync(ctx, offsets, func(_ *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		done <- commitResult{formatCommitRequest(req), formatCommitResponse(resp), err}
	})
	time.Sleep(settleTime)
	return func() commitResult {
		close(hold)
		return <-done
	}
}

// ackFunc commits one record.
type ackFunc func(*rcconsumer.Consumer, *kgo.Record) error

// withAcks runs a test with CommitRecords and with marks.
func withAcks(t *testing.T, test func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc)) {
	t.Helper()
	t.Run("CommitRecords", func(t *testing.T) {
		withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			test(t, env, inGroup(manualCommit), func(c *rcconsumer.Consumer, r *kgo.Record) error { return c.CommitRecords(t.Context(), r) })
		})
	})
	t.Run("marks", func(t *testing.T) {
		withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			test(t, env, inGroup(kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Hour)), func(c *rcconsumer.Consumer, r *kgo.Record) error {
				c.MarkCommitRecords(r)
				return c.CommitMarkedOffsets(t.Context())
			})
		})
	})
}

// formatCommitRequest returns the offset and leader epoch of each partition, as
// sorted strings.
func formatCommitRequest(req *kmsg.OffsetCommitRequest) (all []string) {
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			all = append(all, fmt.Sprintf("%s/%d@%d e%d", t.Topic, p.Partition, p.Offset, p.LeaderEpoch))
		}
	}
	slices.Sort(all)
	return all
}

// formatCommitResponse returns the error of each partition, as sorted strings.
func formatCommitResponse(resp *kmsg.OffsetCommitResponse) (all []string) {
	if resp == nil {
		return []string{"none"}
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			all = append(all, fmt.Sprintf("%s/%d %v", t.Topic, p.Partition, kerr.ErrorForCode(p.ErrorCode)))
		}
	}
	slices.Sort(all)
	return all
}
