package rctest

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

// Poller is implemented by kgo.Client and Consumer.
type Poller interface {
	PollFetches(context.Context) kgo.Fetches
}

// NoWait is the nil context, which makes a poll non-blocking.
var NoWait context.Context

// Poll polls once, for at most d.
func Poll(c Poller, d time.Duration) kgo.Fetches {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return c.PollFetches(ctx)
}

// TimedOut reports whether a poll returned only context.DeadlineExceeded.
func TimedOut(fs kgo.Fetches) bool {
	return len(fs.Records()) == 0 && len(fs.Errors()) == 1 && errors.Is(fs.Err0(), context.DeadlineExceeded)
}

// Read polls until it has n records, and fails on errors.
func Read(t *testing.T, c *rcconsumer.Consumer, n int) []*kgo.Record {
	t.Helper()
	var all []*kgo.Record
	for len(all) < n {
		fs := Poll(c, Timeout)
		require.NoError(t, fs.Err(), "after %d records", len(all))
		all = append(all, fs.Records()...)
	}
	require.Len(t, all, n)
	return all
}

// ReadOffsets is like [Read], but returns the offsets.
func ReadOffsets(t *testing.T, c *rcconsumer.Consumer, n int) []int64 {
	t.Helper()
	var all []int64
	for _, r := range Read(t, c, n) {
		all = append(all, r.Offset)
	}
	return all
}

// ReadIgnoringErrors is like ReadOffsets, but ignores poll errors.
func ReadIgnoringErrors(t *testing.T, c *rcconsumer.Consumer, n int) (got []int64) {
	t.Helper()
	for deadline := time.Now().Add(10 * Timeout); len(got) < n; {
		require.True(t, time.Now().Before(deadline), "after %v", got)
		got = append(got, Offsets(Poll(c, Timeout))...)
	}
	return got
}

// CollectRecords polls until it has n records, and ignores errors.
func CollectRecords(t *testing.T, c Poller, n int) (rs []*kgo.Record) {
	t.Helper()
	Eventually(t, "the records", func() bool {
		rs = append(rs, Poll(c, time.Second).Records()...)
		return len(rs) >= n
	})
	require.Len(t, OffsetsOf(rs), n)
	return rs
}

// PollBuffered returns up to n buffered records, or all of them if n is 0.
func PollBuffered(t *testing.T, c *rcconsumer.Consumer, n int) []*kgo.Record {
	t.Helper()
	time.Sleep(SettleTime)
	fs := c.PollRecords(NoWait, n)
	require.NoError(t, fs.Err())
	return fs.Records()
}

// Iterate ranges over Records and returns the first n offsets. An error fails
// the test.
func Iterate(t *testing.T, c *rcconsumer.Consumer, n int) (got []int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	if n == 0 {
		return nil
	}
	for r, err := range c.Records(ctx) {
		require.NoError(t, err, "after %v", got)
		got = append(got, r.Offset)
		if len(got) == n {
			break
		}
	}
	return got
}

// Drain polls until a poll times out. It returns the record values and error
// messages, sorted.
func Drain(c Poller) []string {
	var got []string
	for {
		fs := Poll(c, 5*time.Second)
		if TimedOut(fs) {
			slices.Sort(got)
			return got
		}
		fs.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
		fs.EachError(func(topic string, partition int32, err error) {
			got = append(got, fmt.Sprintf("%s %d: %v", topic, partition, err))
		})
	}
}

// RequireEmptyPoll requires that a poll times out after d without records or
// other errors.
func RequireEmptyPoll(t *testing.T, c *rcconsumer.Consumer, d time.Duration) {
	t.Helper()
	fs := Poll(c, d)
	require.True(t, TimedOut(fs), "offsets %v, errors %v", Offsets(fs), fs.Errors())
}

// PollError requires that the next poll returns one error and no records, and
// returns the error.
func PollError(t *testing.T, c *rcconsumer.Consumer) kgo.FetchError {
	t.Helper()
	fs := Poll(c, Timeout)
	require.Empty(t, Offsets(fs))
	require.Len(t, fs.Errors(), 1)
	return fs.Errors()[0]
}

// ErrorsOf returns the errors of a poll as "topic message".
func ErrorsOf(fs kgo.Fetches) (all []string) {
	for _, e := range fs.Errors() {
		all = append(all, e.Topic+" "+e.Err.Error())
	}
	return all
}

// Offsets returns the offsets of the polled records, in order.
func Offsets(fs kgo.Fetches) []int64 {
	var all []int64
	fs.EachRecord(func(r *kgo.Record) { all = append(all, r.Offset) })
	return all
}

// OffsetsOf returns the offsets of the records, in order.
func OffsetsOf(records []*kgo.Record) []int64 {
	var out []int64
	for _, r := range records {
		out = append(out, r.Offset)
	}
	return out
}

// OffsetRange returns the offsets from first to last, inclusive.
func OffsetRange(first, last int64) []int64 {
	var all []int64
	for o := first; o <= last; o++ {
		all = append(all, o)
	}
	return all
}

// Sorted joins the lists and sorts the result.
func Sorted(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return all
}

// OrderCheck checks that each partition's offsets arrive without gaps or repeats.
type OrderCheck struct {
	Next  map[int32]int64
	Total int
}

// Poll polls for up to n records, or any number if n is 0, and returns the
// partition of the last.
func (o *OrderCheck) Poll(t *testing.T, c DirectClient, n int) (last int32) {
	t.Helper()
	if o.Next == nil {
		o.Next = make(map[int32]int64)
	}
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	fs := c.PollRecords(ctx, n)
	require.NoError(t, fs.Err())
	for r := range fs.RecordsAll() {
		require.Equal(t, o.Next[r.Partition], r.Offset)
		o.Next[r.Partition]++
		o.Total++
		last = r.Partition
	}
	return last
}

// ReadTo polls until total records have arrived.
func (o *OrderCheck) ReadTo(t *testing.T, c DirectClient, total int) {
	t.Helper()
	for o.Total < total {
		o.Poll(t, c, 0)
	}
}

// InBothModes runs a test with and without ReuseRecords.
func InBothModes(t *testing.T, test func(t *testing.T, mode kgo.Opt)) {
	t.Helper()
	t.Run("default", func(t *testing.T) { test(t, kgo.WithHooks()) })
	t.Run("ReuseRecords", func(t *testing.T) { test(t, rcconsumer.ReuseRecords()) })
}

// SlowCodec delays decompression, so that responses arrive while a poll decodes.
type SlowCodec struct{}

// Decompress implements kgo.Decompressor.
func (SlowCodec) Decompress(b []byte, c kgo.CompressionCodecType) ([]byte, error) {
	time.Sleep(2 * time.Second) // fake clock
	return kgo.DefaultDecompressor().Decompress(b, c)
}
