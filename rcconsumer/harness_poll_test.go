package rcconsumer_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// poller is implemented by kgo.Client and Consumer.
type poller interface {
	PollFetches(context.Context) kgo.Fetches
}

// noWait is the nil context, which makes a poll non-blocking.
var noWait context.Context

// poll polls once, for at most d.
func poll(c poller, d time.Duration) kgo.Fetches {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return c.PollFetches(ctx)
}

// timedOut reports whether a poll returned only context.DeadlineExceeded.
func timedOut(fs kgo.Fetches) bool {
	return len(fs.Records()) == 0 && len(fs.Errors()) == 1 && errors.Is(fs.Err0(), context.DeadlineExceeded)
}

// read polls until it has n records, and fails on errors.
func read(t *testing.T, c *rcconsumer.Consumer, n int) []*kgo.Record {
	t.Helper()
	var all []*kgo.Record
	for len(all) < n {
		fs := poll(c, testTimeout)
		require.NoError(t, fs.Err(), "after %d records", len(all))
		all = append(all, fs.Records()...)
	}
	require.Len(t, all, n)
	return all
}

// readOffsets is like read, but returns the offsets.
func readOffsets(t *testing.T, c *rcconsumer.Consumer, n int) []int64 {
	t.Helper()
	var all []int64
	for _, r := range read(t, c, n) {
		all = append(all, r.Offset)
	}
	return all
}

// readIgnoringErrors is like readOffsets, but ignores poll errors.
func readIgnoringErrors(t *testing.T, c *rcconsumer.Consumer, n int) (got []int64) {
	t.Helper()
	for deadline := time.Now().Add(10 * testTimeout); len(got) < n; {
		require.True(t, time.Now().Before(deadline), "after %v", got)
		got = append(got, offsets(poll(c, testTimeout))...)
	}
	return got
}

// collectRecords polls until it has n records, and ignores errors.
func collectRecords(t *testing.T, c poller, n int) (rs []*kgo.Record) {
	t.Helper()
	eventually(t, "the records", func() bool {
		rs = append(rs, poll(c, time.Second).Records()...)
		return len(rs) >= n
	})
	require.Len(t, rs, n)
	return rs
}

// pollBuffered returns up to n buffered records, or all of them if n is 0.
func pollBuffered(t *testing.T, c *rcconsumer.Consumer, n int) []*kgo.Record {
	t.Helper()
	time.Sleep(settleTime)
	fs := c.PollRecords(noWait, n)
	require.NoError(t, fs.Err())
	return fs.Records()
}

// iterate ranges over Records and returns the first n offsets. An error fails
// the test.
func iterate(t *testing.T, c *rcconsumer.Consumer, n int) (got []int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if n == 0 {
		return nil
	}
	for r, err := range c.Records(ctx) {
		require.NoError(t, err, "after %v", got)
		if got = append(got, r.Offset); len(got) == n {
			break
		}
	}
	return got
}

// drain polls until a poll times out. It returns the record values and error
// messages, sorted.
func drain(c poller) []string {
	var got []string
	for {
		fs := poll(c, 5*time.Second)
		if timedOut(fs) {
			slices.Sort(got)
			return got
		}
		fs.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
		fs.EachError(func(topic string, partition int32, err error) {
			got = append(got, fmt.Sprintf("%s %d: %v", topic, partition, err))
		})
	}
}

// requireEmptyPoll requires that a poll times out after d without records or
// other errors.
func requireEmptyPoll(t *testing.T, c *rcconsumer.Consumer, d time.Duration) {
	t.Helper()
	fs := poll(c, d)
	require.True(t, timedOut(fs), "offsets %v, errors %v", offsets(fs), fs.Errors())
}

// pollError requires that the next poll returns one error and no records, and
// returns the error.
func pollError(t *testing.T, c *rcconsumer.Consumer) kgo.FetchError {
	t.Helper()
	fs := poll(c, testTimeout)
	require.Empty(t, offsets(fs))
	require.Len(t, fs.Errors(), 1)
	return fs.Errors()[0]
}

func errorsOf(fs kgo.Fetches) (all []string) {
	for _, e := range fs.Errors() {
		all = append(all, e.Topic+" "+e.Err.Error())
	}
	return all
}

// offsets returns the offsets of the polled records, in order.
func offsets(fs kgo.Fetches) []int64 {
	var all []int64
	fs.EachRecord(func(r *kgo.Record) { all = append(all, r.Offset) })
	return all
}

func offsetsOf(records []*kgo.Record) []int64 {
	var out []int64
	for _, r := range records {
		out = append(out, r.Offset)
	}
	return out
}

// offsetRange returns the offsets from first to last, inclusive.
func offsetRange(first, last int64) []int64 {
	var all []int64
	for o := first; o <= last; o++ {
		all = append(all, o)
	}
	return all
}

func sorted(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return all
}

// orderCheck checks that each partition's offsets arrive without gaps or repeats.
type orderCheck struct {
	next  map[int32]int64
	total int
}

func (o *orderCheck) poll(t *testing.T, c directClient, n int) (last int32) {
	t.Helper()
	if o.next == nil {
		o.next = make(map[int32]int64)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	fs := c.PollRecords(ctx, n)
	require.NoError(t, fs.Err())
	for r := range fs.RecordsAll() {
		require.Equal(t, o.next[r.Partition], r.Offset)
		o.next[r.Partition]++
		o.total++
		last = r.Partition
	}
	return last
}

func (o *orderCheck) readTo(t *testing.T, c directClient, total int) {
	t.Helper()
	for o.total < total {
		o.poll(t, c, 0)
	}
}

// inBothModes runs a test with and without ReuseRecords.
func inBothModes(t *testing.T, test func(t *testing.T, mode kgo.Opt)) {
	t.Helper()
	t.Run("default", func(t *testing.T) { test(t, kgo.WithHooks()) })
	t.Run("ReuseRecords", func(t *testing.T) { test(t, rcconsumer.ReuseRecords()) })
}
