package rctest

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

// CommitInterval is the auto-commit interval of the commit tests.
const CommitInterval = time.Second

// SettleTime is long enough for background work to finish. Its small multiples
// never coincide with an auto-commit, because simultaneous timers fire in an
// unspecified order.
const SettleTime = CommitInterval/5 + time.Millisecond + time.Nanosecond

// ManualCommit disables auto-commit.
var ManualCommit = kgo.DisableAutoCommit()

// Committed returns the test group's committed offset, or -1 if there is none.
func (env *Env) Committed(partition int32) int64 {
	if g := env.GroupInfo("g"); g != nil {
		if c, ok := g.Commits[Topic][partition]; ok {
			return c.Offset
		}
	}
	return -1
}

// StoreCommit commits an offset for the test group without joining it.
func (env *Env) StoreCommit(at int64, metadata string) {
	env.T.Helper()
	var all kadm.Offsets
	all.Add(kadm.Offset{Topic: Topic, At: at, LeaderEpoch: -1, Metadata: metadata})
	require.NoError(env.T, kadm.NewClient(env.KgoClient()).CommitAllOffsets(env.T.Context(), "g", all))
}

// EpochOffsets maps partition i of [Topic] to all[i] with the given leader epoch.
func EpochOffsets(epoch int32, all ...int64) map[string]map[int32]kgo.EpochOffset {
	ps := make(map[int32]kgo.EpochOffset)
	for id, o := range all {
		ps[int32(id)] = kgo.EpochOffset{Epoch: epoch, Offset: o}
	}
	return map[string]map[int32]kgo.EpochOffset{Topic: ps}
}

// CommitError commits an offset for partition 0 and returns the request or
// partition error.
func CommitError(c *rcconsumer.Consumer, offset int64) (err error) {
	c.CommitOffsetsSync(context.Background(), map[string]map[int32]kgo.EpochOffset{Topic: {0: {Epoch: -1, Offset: offset}}},
		func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, failed error) {
			if err = failed; err == nil {
				err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
			}
		})
	return err
}

// BeforeCommit returns a context that makes kgo call fn before it sends an
// OffsetCommit.
func BeforeCommit(ctx context.Context, fn func(*kmsg.OffsetCommitRequest)) context.Context {
	return kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		fn(req)
		return nil
	})
}

// CommitResult holds the arguments of a commit callback.
type CommitResult struct {
	Requested, Results []string
	Err                error
}

// StartBlockedCommit starts a commit and blocks it just before it is sent.
// release unblocks it and returns the result.
func StartBlockedCommit(c *rcconsumer.Consumer, offsets map[string]map[int32]kgo.EpochOffset) (release func() CommitResult) {
	hold := make(chan struct{})
	done := make(chan CommitResult, 1)
	ctx := BeforeCommit(context.Background(), func(*kmsg.OffsetCommitRequest) { <-hold })
	go c.CommitOffsetsSync(ctx, offsets, func(_ *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		done <- CommitResult{FormatCommitRequest(req), formatCommitResponse(resp), err}
	})
	time.Sleep(SettleTime)
	return func() CommitResult {
		close(hold)
		return <-done
	}
}

// AckFunc commits one record.
type AckFunc func(*rcconsumer.Consumer, *kgo.Record) error

// WithAcks runs a test with CommitRecords and with marks.
func WithAcks(t *testing.T, test func(t *testing.T, env *Env, opts []kgo.Opt, ack AckFunc)) {
	t.Helper()
	t.Run("CommitRecords", func(t *testing.T) {
		WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
			test(t, env, InGroup(ManualCommit), func(c *rcconsumer.Consumer, r *kgo.Record) error { return c.CommitRecords(t.Context(), r) })
		})
	})
	t.Run("marks", func(t *testing.T) {
		WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
			test(t, env, InGroup(kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Hour)), func(c *rcconsumer.Consumer, r *kgo.Record) error {
				c.MarkCommitRecords(r)
				return c.CommitMarkedOffsets(t.Context())
			})
		})
	})
}

// FormatCommitRequest returns the offset and leader epoch of each partition, as
// sorted strings.
func FormatCommitRequest(req *kmsg.OffsetCommitRequest) (all []string) {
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
