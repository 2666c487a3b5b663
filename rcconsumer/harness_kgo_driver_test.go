package rcconsumer_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// groupClient is the commit API shared by kgo.Client and Consumer.
type groupClient interface {
	PollRecords(context.Context, int) kgo.Fetches
	SetOffsets(map[string]map[int32]kgo.EpochOffset)
	MarkCommitRecords(...*kgo.Record)
	MarkCommitOffsets(map[string]map[int32]kgo.EpochOffset)
	CommitRecords(context.Context, ...*kgo.Record) error
	CommitMarkedOffsets(context.Context) error
	CommitUncommittedOffsets(context.Context) error
	UncommittedOffsets() map[string]map[int32]kgo.EpochOffset
	MarkedOffsets() map[string]map[int32]kgo.EpochOffset
	CommittedOffsets() map[string]map[int32]kgo.EpochOffset
	PauseFetchPartitions(map[string][]int32) map[string][]int32
	ResumeFetchPartitions(map[string][]int32)
	LeaveGroupContext(context.Context) error
	Close()
}

// doneFunc is a commit callback without the client parameter, whose type differs
// between kgo.Client and Consumer.
type doneFunc = func(*kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error)

// driver runs a test program on a kgo.Client or a Consumer, as the only member
// of a group. It logs each result to a transcript so that the two clients can be
// compared.
type driver struct {
	groupClient
	t          *testing.T
	env        *testEnv
	group      string
	isConsumer bool
	polled     []*kgo.Record
	*eventLog  // the transcript
}

// requireSameAsKgo runs program on a kgo.Client and a Consumer with the same
// options, and requires identical transcripts.
func requireSameAsKgo(t *testing.T, env *testEnv, program func(*driver), opts ...kgo.Opt) {
	t.Helper()
	ref := env.runDriver("kgo", false, program, opts...)
	ours := env.runDriver("ours", true, program, opts...)
	require.NotEmpty(t, ref)
	require.Empty(t, firstDifference(ref, ours))
}

// runDriver runs program on one client and returns the transcript. If the group
// already exists, the program starts from its committed offsets.
func (env *testEnv) runDriver(group string, ours bool, program func(*driver), opts ...kgo.Opt) []string {
	env.t.Helper()
	d := &driver{t: env.t, env: env, group: group, isConsumer: ours, eventLog: new(eventLog)}
	all := append(env.opts(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))
	all = append(all, d.options(opts)...)
	if ours {
		c, err := rcconsumer.New(all...)
		require.NoError(env.t, err)
		d.groupClient = c
	} else {
		cl, err := kgo.NewClient(all...)
		require.NoError(env.t, err)
		d.groupClient = cl
	}
	defer d.Close()
	time.Sleep(5*commitInterval + settleTime) // let the client join and fetch
	program(d)
	return d.read()
}

// newDriver returns a driver for cl, which is a kgo.Client or a Consumer without a group.
func (env *testEnv) newDriver(cl groupClient) *driver {
	_, isConsumer := cl.(*rcconsumer.Consumer)
	return &driver{groupClient: cl, t: env.t, env: env, isConsumer: isConsumer, eventLog: new(eventLog)}
}

// Placeholder options that driver.options converts to the callbacks of either
// client.
type (
	logAutoCommitsOpt struct{ kgo.Opt }
	callbacksOpt      struct {
		kgo.Opt
		rebalanceCallbacks
	}
)

// rebalanceCallbacks holds the callbacks for [WithCallbacks]. Each may be nil.
type rebalanceCallbacks struct {
	assigned, revoked, lost func(*driver, map[string][]int32)
}

// logAutoCommits logs each auto-commit result to the transcript.
func logAutoCommits() kgo.Opt { return logAutoCommitsOpt{kgo.WithHooks()} }

// withCallbacks sets the rebalance callbacks of either client.
func withCallbacks(fns rebalanceCallbacks) kgo.Opt { return callbacksOpt{kgo.WithHooks(), fns} }

// withClient returns a driver for use in a callback. It calls cl and shares the
// transcript of d.
func (d *driver) withClient(cl groupClient) *driver {
	return &driver{groupClient: cl, t: d.t, env: d.env, group: d.group, isConsumer: d.isConsumer, eventLog: d.eventLog}
}

func (d *driver) options(opts []kgo.Opt) []kgo.Opt {
	all := []kgo.Opt{kgo.AutoCommitInterval(commitInterval)}
	for _, o := range opts {
		switch o := o.(type) {
		case logAutoCommitsOpt:
			if d.isConsumer {
				all = append(all, rcconsumer.AutoCommitCallback(func(_ *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
					d.logResult("auto")(req, resp, err)
				}))
			} else {
				all = append(all, kgo.AutoCommitCallback(func(_ *kgo.Client, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
					d.logResult("auto")(req, resp, err)
				}))
			}
		case callbacksOpt:
			all = append(all, d.partitionOptions(o.rebalanceCallbacks)...)
		default:
			all = append(all, o)
		}
	}
	return all
}

func (d *driver) partitionOptions(fns rebalanceCallbacks) (all []kgo.Opt) {
	add := func(
		fn func(*driver, map[string][]int32),
		ref func(func(context.Context, *kgo.Client, map[string][]int32)) kgo.GroupOpt,
		ours func(func(context.Context, *rcconsumer.Consumer, map[string][]int32)) kgo.GroupOpt,
	) {
		switch {
		case fn == nil:
		case d.isConsumer:
			all = append(all, ours(func(_ context.Context, c *rcconsumer.Consumer, ps map[string][]int32) {
				fn(d.withClient(c), ps)
			}))
		default:
			all = append(all, ref(func(_ context.Context, cl *kgo.Client, ps map[string][]int32) {
				fn(d.withClient(cl), ps)
			}))
		}
	}
	add(fns.assigned, kgo.OnPartitionsAssigned, rcconsumer.OnPartitionsAssigned)
	add(fns.revoked, kgo.OnPartitionsRevoked, rcconsumer.OnPartitionsRevoked)
	add(fns.lost, kgo.OnPartitionsLost, rcconsumer.OnPartitionsLost)
	return all
}

// logState logs the client's uncommitted, marked and committed offsets, and the
// offsets on the broker.
func (d *driver) logState(when string) {
	d.logf("%s: uncommitted %v marked %v committed %v, broker offsets %v",
		when, d.UncommittedOffsets(), d.MarkedOffsets(), d.CommittedOffsets(), d.brokerOffsets())
}

// brokerOffsets returns the group's committed offsets as stored by the
// coordinator.
func (d *driver) brokerOffsets() map[string]map[int32]kgo.EpochOffset {
	all := make(map[string]map[int32]kgo.EpochOffset)
	if g := d.env.GroupInfo(d.group); g != nil {
		for topic, ps := range g.Commits {
			all[topic] = make(map[int32]kgo.EpochOffset)
			for id, c := range ps {
				all[topic][id] = kgo.EpochOffset{Epoch: c.LeaderEpoch, Offset: c.Offset}
			}
		}
	}
	return all
}

// poll logs and returns up to n buffered records.
func (d *driver) poll(n int) []*kgo.Record {
	time.Sleep(settleTime) // let the in-flight Fetch complete
	fs := d.PollRecords(noWait, n)
	var got []int64
	rs := fs.Records()
	for _, r := range rs {
		got = append(got, r.Offset)
	}
	slices.Sort(got) // partition order is unspecified
	d.logf("polled %v, errors %v", got, fs.Errors())
	d.polled = append(d.polled, rs...)
	return rs
}

// pollAll polls until a poll is empty. With several partitions, scheduling decides
// which of them are in the first Fetch, so only the total is logged.
func (d *driver) pollAll() {
	unlogged := d.withClient(d.groupClient)
	unlogged.eventLog = new(eventLog)
	for len(unlogged.poll(100)) > 0 {
		continue
	}
	d.polled = append(d.polled, unlogged.polled...)
	d.logf("polled %d records", len(unlogged.polled))
}

func (d *driver) awaitAutoCommit() { time.Sleep(commitInterval + settleTime) }

func (d *driver) commitUncommitted() {
	d.logf("commit uncommitted: %v", d.CommitUncommittedOffsets(d.t.Context()))
}

func (d *driver) commitMarked() { d.logf("commit marked: %v", d.CommitMarkedOffsets(d.t.Context())) }

func (d *driver) commitRecords(rs ...*kgo.Record) {
	d.logf("commit records: %v", d.CommitRecords(d.t.Context(), rs...))
}

// logResult returns a commit callback that logs its arguments.
func (d *driver) logResult(desc string) doneFunc {
	return func(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		d.logf("%s: request %v response %v error %v", desc, formatCommitRequest(req), formatCommitResponse(resp), err)
	}
}

func (d *driver) commitSync(ctx context.Context, offsets map[string]map[int32]kgo.EpochOffset, done doneFunc) {
	if d.isConsumer {
		d.groupClient.(*rcconsumer.Consumer).CommitOffsetsSync(ctx, offsets, func(_ *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
			done(req, resp, err)
		})
		return
	}
	d.groupClient.(*kgo.Client).CommitOffsetsSync(ctx, offsets, func(_ *kgo.Client, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		done(req, resp, err)
	})
}

func (d *driver) commitAsync(ctx context.Context, offsets map[string]map[int32]kgo.EpochOffset, done doneFunc) {
	if d.isConsumer {
		d.groupClient.(*rcconsumer.Consumer).CommitOffsets(ctx, offsets, func(_ *rcconsumer.Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
			done(req, resp, err)
		})
		return
	}
	d.groupClient.(*kgo.Client).CommitOffsets(ctx, offsets, func(_ *kgo.Client, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		done(req, resp, err)
	})
}

// firstDifference describes where two transcripts diverge. It returns "" if they
// are equal.
func firstDifference(ref, ours []string) string {
	for i := range max(len(ref), len(ours)) {
		a, b := "nothing", "nothing"
		if i < len(ref) {
			a = ref[i]
		}
		if i < len(ours) {
			b = ours[i]
		}
		if a != b {
			return fmt.Sprintf("after\n  %s\nkgo\n  %s\nours\n  %s", strings.Join(ref[:min(i, len(ref))], "\n  "), a, b)
		}
	}
	return ""
}
