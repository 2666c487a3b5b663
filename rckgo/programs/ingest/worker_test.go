package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/testseed"
)

// fakeClient is a fetchControl that records its calls.
type fakeClient struct {
	mu        sync.Mutex
	paused    bool
	pauses    int
	marked    int64 // last marked offset
	regressed bool  // whether a mark failed to advance
}

func (c *fakeClient) PauseFetchPartitions(map[string][]int32) map[string][]int32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paused = true
	c.pauses++
	return nil
}

func (c *fakeClient) ResumeFetchPartitions(map[string][]int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paused = false
}

func (c *fakeClient) MarkCommitRecords(records ...*kgo.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range records {
		c.regressed = c.regressed || r.Offset <= c.marked
		c.marked = r.Offset
	}
}

func (c *fakeClient) state() (paused bool, pauses int, marked int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.paused, c.pauses, c.marked
}

func recordsFrom(offset int64, n int) (records []*kgo.Record) {
	for i := range int64(n) {
		r := &kgo.Record{Topic: "t", Partition: 3, Offset: offset + i, Value: fmt.Append(nil, offset+i)}
		if i%4 != 0 {
			r.Key = fmt.Append(nil, i%5)
		}
		records = append(records, r)
	}
	return records
}

func TestAcksMarkInOffsetOrder(t *testing.T) {
	var marked []int64
	a := acks{mark: func(r *kgo.Record) { marked = append(marked, r.Offset) }}
	var numbers []int64
	for _, r := range recordsFrom(10, 5) {
		numbers = append(numbers, a.track(r))
	}
	for _, step := range []struct {
		ack  int
		want []int64
	}{{1, nil}, {0, []int64{11}}, {4, []int64{11}}, {3, []int64{11}}, {2, []int64{11, 14}}} {
		a.ack(numbers[step.ack])
		require.Equal(t, step.want, marked, "after record %d was acknowledged", step.ack)
	}
	next := a.track(recordsFrom(15, 1)[0])
	a.close()
	a.ack(next)
	require.Equal(t, []int64{11, 14}, marked, "no marks after close")
}

func TestAcksInRandomOrder(t *testing.T) {
	for _, seed := range testseed.Series(t, 50) {
		r := rand.New(rand.NewPCG(seed, 0))
		last := int64(-1)
		acked := map[int64]bool{}
		a := acks{mark: func(r *kgo.Record) {
			for o := last + 1; o <= r.Offset; o++ {
				require.True(t, acked[o], "seed %d: %d was marked before %d was acknowledged", seed, r.Offset, o)
			}
			last = r.Offset
		}}
		for _, rec := range recordsFrom(0, 40) {
			require.Equal(t, rec.Offset, a.track(rec))
		}
		for _, n := range r.Perm(40) {
			acked[int64(n)] = true
			a.ack(int64(n))
		}
		require.EqualValues(t, 39, last, "seed %d", seed)
	}
}

// linesOf parses a sink's output.
func linesOf(t *testing.T, text []byte) (lines []line) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(text))
	for decoder.More() {
		var l line
		require.NoError(t, decoder.Decode(&l))
		lines = append(lines, l)
	}
	return lines
}

func TestWorkerPausesAndDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		dest := newSink(&out, 3, 10*time.Millisecond)
		dest.start(func(err error) { t.Error(err) })
		c := &fakeClient{marked: -1}
		w := newWorker(topicPartition{"t", 3}, c, dest, 100)
		w.begin(7)
		require.True(t, w.enqueue(recordsFrom(0, 500)))
		require.False(t, w.enqueue(recordsFrom(500, 50)), "already paused")
		go w.run()
		synctest.Wait()
		paused, _, _ := c.state()
		require.True(t, paused, "the lanes hold far less than the queue")
		time.Sleep(time.Minute)
		paused, pauses, marked := c.state()
		require.False(t, paused)
		require.Equal(t, 1, pauses)
		require.EqualValues(t, 549, marked)
		require.False(t, c.regressed, "marks must advance")

		w.enqueue(recordsFrom(550, 2000))
		synctest.Wait()
		w.finish()
		dest.close()
		lines := linesOf(t, out.Bytes())
		_, _, marked = c.state()
		require.EqualValues(t, len(lines)-1, marked, "exactly the written records are marked")
		require.Less(t, len(lines), 2550)
		for _, l := range lines {
			require.Equal(t, l.Offset+1, l.Seq)
			require.EqualValues(t, 7, l.Session)
		}
	})
}

func TestAbandonedWorkerStopsMarking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		dest := newSink(&out, 2, 10*time.Millisecond)
		dest.start(func(err error) { t.Error(err) })
		c := &fakeClient{marked: -1}
		w := newWorker(topicPartition{"t", 3}, c, dest, 100)
		w.enqueue(recordsFrom(0, 50))
		go w.run()
		synctest.Wait()
		w.abandon()
		dest.close()
		_, _, marked := c.state()
		require.EqualValues(t, -1, marked)
	})
}

// failingWriter fails after a fixed number of writes.
type failingWriter struct {
	bytes.Buffer
	writes int
}

var errFull = errors.New("disk full")

func (l *failingWriter) Write(b []byte) (int, error) {
	l.writes--
	if l.writes < 0 {
		return 0, errFull
	}
	return l.Buffer.Write(b)
}

func TestFailedWritesAreNotMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &failingWriter{writes: 2}
		dest := newSink(out, 2, 10*time.Millisecond)
		failed := make(chan error, 1000)
		dest.start(func(err error) { failed <- err })
		c := &fakeClient{marked: -1}
		w := newWorker(topicPartition{"t", 3}, c, dest, 100)
		w.enqueue(recordsFrom(0, 1000))
		go w.run()
		require.ErrorIs(t, <-failed, errFull)
		w.finish()
		dest.close()
		require.ErrorIs(t, dest.failure(), errFull)
		written := map[int64]bool{}
		for _, l := range linesOf(t, out.Bytes()) {
			written[l.Offset] = true
		}
		_, _, marked := c.state()
		for o := range marked + 1 {
			require.True(t, written[o], "%d is marked, but %d was not written", marked, o)
		}
	})
}

func TestConfigValidation(t *testing.T) {
	valid := config{topics: "t", group: "g", sessionTimeout: time.Second, rebalanceTimeout: time.Second, commitInterval: time.Second, maxPollRecords: 1, queueLimit: 1, lanes: 1}
	require.NoError(t, valid.validate())
	for name, change := range map[string]func(*config){
		"no topic":               func(c *config) { c.topics = "" },
		"no group":               func(c *config) { c.group = "" },
		"zero poll size":         func(c *config) { c.maxPollRecords = 0 },
		"zero queue size":        func(c *config) { c.queueLimit = 0 },
		"negative lanes":         func(c *config) { c.lanes = -1 },
		"zero commit interval":   func(c *config) { c.commitInterval = 0 },
		"zero rebalance timeout": func(c *config) { c.rebalanceTimeout = 0 },
		"zero session timeout":   func(c *config) { c.sessionTimeout = 0 },
		"negative delay":         func(c *config) { c.delay = -1 },
	} {
		invalid := valid
		change(&invalid)
		require.Error(t, invalid.validate(), name)
	}
}
