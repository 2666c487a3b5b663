package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// line is the JSON output for one record.
type line struct {
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"`
	Session   int64     `json:"session"` // identifies one assignment of the partition
	Seq       int64     `json:"seq"`     // 1-based position in the session
	Key       []byte    `json:"key"`     // in base64; null if the record has none
	Value     []byte    `json:"value_sha256"`
	At        time.Time `json:"at"` // write time
}

func lineOf(r *kgo.Record, session, seq int64) line {
	sum := sha256.Sum256(r.Value)
	return line{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Session: session, Seq: seq, Key: r.Key, Value: sum[:],
	}
}

// laneOf selects a lane by key hash, or round-robin for a record without a key.
func laneOf(r *kgo.Record) uint64 {
	if r.Key == nil {
		return uint64(r.Offset)
	}
	h := fnv.New64a()
	_, _ = h.Write(r.Key) // never fails
	return h.Sum64()
}

// delivery is an in-flight line. The sink calls done once, when the write
// succeeds or fails.
type delivery struct {
	line line
	done func(written bool)
}

// maxBatchLines is the maximum number of lines per write.
const maxBatchLines = 64

// sink writes lines through concurrent lanes and preserves order only within a
// lane. Writes are unbuffered, so acknowledged lines survive a process crash.
type sink struct {
	lanes []chan delivery
	delay time.Duration
	wg    sync.WaitGroup

	mu  sync.Mutex
	out io.Writer
	err error // the first failure; nothing is written after it
}

func newSink(out io.Writer, lanes int, delay time.Duration) *sink {
	s := &sink{out: out, delay: delay}
	for range lanes {
		s.lanes = append(s.lanes, make(chan delivery, maxBatchLines))
	}
	return s
}

// start starts a goroutine per lane. Write errors are passed to fail.
func (s *sink) start(fail func(error)) {
	for _, lane := range s.lanes {
		s.wg.Go(func() {
			for first := range lane {
				s.deliver(append([]delivery{first}, drain(lane)...), fail)
			}
		})
	}
}

// drain returns the rest of a batch from lane without blocking.
func drain(lane chan delivery) (all []delivery) {
	for len(all) < maxBatchLines-1 && len(lane) > 0 {
		all = append(all, <-lane)
	}
	return all
}

// put queues d, blocking while the lane is full. It reports false if ctx is done
// first.
func (s *sink) put(ctx context.Context, lane uint64, d delivery) bool {
	select {
	case s.lanes[lane%uint64(len(s.lanes))] <- d:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *sink) deliver(all []delivery, fail func(error)) {
	if s.delay > 0 {
		time.Sleep(rand.N(s.delay))
	}
	err := s.write(all)
	if err != nil {
		fail(err)
	}
	for _, d := range all {
		d.done(err == nil)
	}
}

// write writes the lines with a single Write call.
func (s *sink) write(all []delivery) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return s.err
	}
	var b []byte
	for _, d := range all {
		d.line.At = time.Now()
		text, err := json.Marshal(d.line)
		if err != nil {
			panic(err) // every field of line is encodable
		}
		b = append(append(b, text...), '\n')
	}
	_, s.err = s.out.Write(b)
	return s.err
}

// failure returns the first write error.
func (s *sink) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// close waits for the lanes to drain. The caller must not call put afterwards.
func (s *sink) close() {
	for _, lane := range s.lanes {
		close(lane)
	}
	s.wg.Wait()
}
