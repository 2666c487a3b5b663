package consume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// fakeSource returns scripted polls, then blocks until the context is done.
type fakeSource struct {
	polls  []fakePoll
	pos    rcconsumer.Position
	paused []string
	health rcconsumer.Health
}

func (f *fakeSource) Lag() []rcconsumer.PartitionLag { return nil }

func (f *fakeSource) Health() rcconsumer.Health { return f.health }

// fakePoll is the result of one poll and the position after it.
type fakePoll struct {
	offsets []int64
	next    int64
	stable  int64
	err     error
}

func (f *fakeSource) PollRecords(ctx context.Context, limit int) kgo.Fetches {
	if len(f.polls) == 0 {
		<-ctx.Done()
		return kgo.NewErrFetch(ctx.Err())
	}
	poll := f.polls[0]
	f.polls = f.polls[1:]
	p := kgo.FetchPartition{Partition: 0, Err: poll.err}
	for _, o := range poll.offsets[:min(limit, len(poll.offsets))] {
		p.Records = append(p.Records, &kgo.Record{Topic: "orders", Offset: o})
	}
	f.pos = rcconsumer.Position{Next: poll.next, LastStableOffset: poll.stable, HighWatermark: 100}
	return kgo.Fetches{{Topics: []kgo.FetchTopic{{Topic: "orders", Partitions: []kgo.FetchPartition{p}}}}}
}

func (f *fakeSource) PauseFetchPartitions(m map[string][]int32) map[string][]int32 {
	for topic, partitions := range m {
		f.paused = append(f.paused, fmt.Sprint(topic, partitions))
	}
	return nil
}

func (f *fakeSource) Position(string, int32) (rcconsumer.Position, bool)    { return f.pos, true }
func (f *fakeSource) Stats() map[string]map[int32]rcconsumer.PartitionStats { return nil }
func byOffset(dst []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
	return fmt.Appendf(dst, "%d ", r.Offset)
}

// countingSource counts the looks at positions.
type countingSource struct {
	fakeSource
	looks int
}

func (c *countingSource) Position(topic string, partition int32) (rcconsumer.Position, bool) {
	c.looks++
	return c.fakeSource.Position(topic, partition)
}

// All partitions reach their ends in the last poll, which has a record of only one.
func TestPollsOfManyPartitionsShareASweep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const partitions, polls = 1000, 50
		var ranges []offsetRange
		for id := range int32(partitions) {
			ranges = append(ranges, offsetRange{topic: "orders", partition: id, until: polls})
		}
		var src countingSource
		for offset := range int64(polls) {
			src.polls = append(src.polls, fakePoll{offsets: []int64{offset}, next: offset + 1, stable: 100})
		}
		var out bytes.Buffer
		r := newReader(&src, ranges, byOffset, &out, 0)
		r.onStall = func(*partitionState, rcconsumer.Position) { require.Fail(t, "the wait for a sweep is no stall") }
		began := time.Now()
		require.NoError(t, r.run(t.Context()))
		require.Less(t, time.Since(began), 100*time.Millisecond)
		require.Len(t, bytes.Fields(out.Bytes()), polls)
		require.Len(t, r.finishedRanges(), partitions)
		require.Less(t, src.looks, 5*partitions)
	})
}

func TestReadEndsByPosition(t *testing.T) {
	for _, tt := range []struct {
		name  string
		until int64
		count int64
		polls []fakePoll
		want  string
	}{
		{"last offset is a record", 3, 0, []fakePoll{{offsets: []int64{0, 1, 2}, next: 3, stable: 9}}, "0 1 2 "},
		{"last offsets are aborted or markers", 5, 0, []fakePoll{{offsets: []int64{0, 1}, next: 2, stable: 5}, {next: 5, stable: 5}}, "0 1 "},
		{"everything is aborted", 5, 0, []fakePoll{{next: 5, stable: 5}}, ""},
		{"records beyond the end are not printed", 2, 0, []fakePoll{{offsets: []int64{0, 1, 2, 3}, next: 4, stable: 9}}, "0 1 "},
		{"the end is in an offset gap", 3, 0, []fakePoll{{offsets: []int64{0, 7}, next: 8, stable: 9}}, "0 "},
		{"the count is reached first", 9, 2, []fakePoll{{offsets: []int64{0, 1, 2}, next: 3, stable: 9}}, "0 1 "},
		{"the count spans polls", noEnd, 3, []fakePoll{{offsets: []int64{0, 1}, next: 2, stable: 9}, {offsets: []int64{2, 3}, next: 4, stable: 9}}, "0 1 2 "},
	} {
		t.Run(tt.name, func(t *testing.T) {
			src := &fakeSource{polls: tt.polls}
			var out bytes.Buffer
			r := newReader(src, []offsetRange{{topic: "orders", until: tt.until}}, byOffset, &out, tt.count)
			require.NoError(t, r.run(t.Context()))
			require.Equal(t, tt.want, out.String())
			require.Empty(t, src.polls)
		})
	}
}

func TestReassignedPartitionKeepsItsEnd(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		consumer, err := rcconsumer.New(c.Options()...)
		require.NoError(t, err)
		defer consumer.Close()
		r := newReader(consumer, nil, byOffset, io.Discard, 0)
		r.member = &membership{app: cli.NewApp(nil, io.Discard, io.Discard), consumer: consumer}
		r.addAssigned([]offsetRange{{topic: "orders", until: 5}})

		// Meanwhile the log grows, and another member commits.
		for _, committed := range []int64{4, 5} {
			r.removePartitions([]removedPartition{{topic: "orders"}})
			r.addAssigned([]offsetRange{{topic: "orders", from: committed, until: 9}})
			require.Equal(t, committed == 5, r.finished())
		}
	})
}

func TestReadPrintsRecordsBeforeTheError(t *testing.T) {
	corrupt := errors.New("batch is corrupt")
	src := &fakeSource{polls: []fakePoll{{offsets: []int64{4, 5}, next: 6, stable: 9, err: corrupt}}}
	var out bytes.Buffer
	r := newReader(src, []offsetRange{{topic: "orders", from: 4, until: noEnd}}, byOffset, &out, 0)
	err := r.run(t.Context())
	require.ErrorIs(t, err, corrupt)
	require.Equal(t, "orders/0 at offset 6: batch is corrupt", err.Error())
	require.Equal(t, "4 5 ", out.String())
}

func TestReadEndsWhenCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	src := &fakeSource{polls: []fakePoll{{offsets: []int64{0}, next: 1}}}
	var out bytes.Buffer
	err := newReader(src, []offsetRange{{topic: "orders", until: noEnd}}, byOffset, &out, 0).run(ctx)
	require.ErrorIs(t, err, cli.ErrInterrupted)
	require.Equal(t, "0 ", out.String())
}

func TestClosedPipeEndsQuietly(t *testing.T) {
	src := &fakeSource{polls: []fakePoll{{offsets: []int64{0}, next: 1}}}
	err := newReader(src, []offsetRange{{topic: "orders", until: noEnd}}, byOffset, &clitest.ShortPipe{}, 0).run(t.Context())
	require.ErrorIs(t, err, syscall.EPIPE)
	var stderr bytes.Buffer
	require.Equal(t, cli.ExitOK, cli.NewApp(nil, io.Discard, &stderr).Exit(t.Context(), err))
	require.Empty(t, stderr.String())
}

func TestReadReportsNoDataOnceWhileRecordsArrive(t *testing.T) {
	noData := rcconsumer.Reason{Cause: rcconsumer.CauseNoData, Text: "no data: orders/1"}
	src := &fakeSource{
		polls:  []fakePoll{{offsets: []int64{0}, next: 1, stable: 2}, {offsets: []int64{1}, next: 2, stable: 2}},
		health: rcconsumer.Health{Details: []rcconsumer.Reason{{Cause: rcconsumer.CauseBlocked, Text: "blocked"}, noData}},
	}
	r := newReader(src, []offsetRange{{topic: "orders", until: 2}}, byOffset, io.Discard, 0)
	r.stallAfter = 0
	var stderr bytes.Buffer
	require.NoError(t, readAll(t.Context(), cli.NewApp(nil, io.Discard, &stderr), r, nil))
	require.Contains(t, stderr.String(), "rcc: waiting: no data: orders/1 [no_data_below_end]\n")
	require.Equal(t, 1, bytes.Count(stderr.Bytes(), []byte("waiting")))
}

func TestStallIsReportedOnce(t *testing.T) {
	const held = "rcc: waiting: orders/0 is at its last stable offset 1, 99 offsets held back by an open transaction\n"
	for _, tt := range []struct {
		name  string
		until int64
		poll  fakePoll
		want  string
	}{
		{"bounded, open transaction", 100, fakePoll{offsets: []int64{0}, next: 1, stable: 1}, held},
		{"unbounded, open transaction", noEnd, fakePoll{offsets: []int64{0}, next: 1, stable: 1}, held},
		{"end past the high watermark", 200, fakePoll{next: 100, stable: 100}, "rcc: waiting: orders/0 is at offset 100, reading until 200\n"},
		{"unbounded, idle", noEnd, fakePoll{next: 100, stable: 100}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			src := &fakeSource{polls: []fakePoll{tt.poll}}
			var stderr bytes.Buffer
			a := cli.NewApp(nil, io.Discard, &stderr)
			r := newReader(src, []offsetRange{{topic: "orders", until: tt.until}}, byOffset, io.Discard, 0)
			r.stallAfter = time.Millisecond
			stalls := 0
			r.onStall = func(p *partitionState, pos rcconsumer.Position) {
				logStall(a, p, pos)
				stalls++
				// Let several more polls time out before ending the read.
				time.AfterFunc(20*time.Millisecond, cancel)
			}
			require.ErrorIs(t, r.run(ctx), cli.ErrInterrupted)
			require.Equal(t, 1, stalls)
			require.Equal(t, tt.want, stderr.String())
		})
	}
}

func TestBoundedReadFinishesTheOtherPartitions(t *testing.T) {
	src := &fakeSource{polls: []fakePoll{{offsets: []int64{0}, next: 1, stable: 5, err: kerr.CorruptMessage}, {next: 5, stable: 5}}}
	r := newReader(src, []offsetRange{{topic: "orders", until: 5}, {topic: "orders", partition: 1, until: 5}}, byOffset, io.Discard, 0)
	require.NoError(t, r.run(t.Context()))
	require.ErrorIs(t, r.failures.Err(), kerr.CorruptMessage)
	require.Equal(t, []offsetRange{{topic: "orders", partition: 1, until: 5}}, r.finishedRanges())
	require.Equal(t, []string{"orders[0]", "orders[1]"}, src.paused)
}

func TestWaitForAQuotaIsNoStall(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := c.Topic(t, kafkatest.TopicConfig{})
		c.Produce(t, topic, 0, kafkatest.Values("a"))
		c.ThrottleFetches(1, 3*stallAfter)
		var stdout, stderr bytes.Buffer
		a := cli.NewApp(nil, &stdout, &stderr)
		a.FlushNotes()
		ranges := []offsetRange{{topic: topic, until: 1}}
		consumer, err := rcconsumer.New(slices.Concat(a.ClientOptions("consume", c.Addrs()), c.Options(), readerOptions(readSpec{}, ranges, false))...)
		require.NoError(t, err)
		defer consumer.Close()
		require.NoError(t, readAll(t.Context(), a, newReader(consumer, ranges, byOffset, &stdout, 0), nil))
		require.Equal(t, "0 ", stdout.String())
		require.Contains(t, stderr.String(), "a quota slows")
		require.NotContains(t, stderr.String(), "waiting")
	})
}
