package rckafkago

import (
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/rcconsumer"
)

// Stats returns the gauges, and the counters since the previous call. Lag is the readable lag of
// all assigned partitions. ReadTime, FetchSize and FetchBytes are zero.
//
// If there is lag but no buffered message, it waits as [Reader.Offset] does, so that a loop may
// read until Lag is 0.
//
// If a producer keeps writing, such a loop may never end. Messages and Bytes count
// returned messages, not fetched ones, and Timeouts omits empty responses.
func (r *Reader) Stats() (s kafka.ReaderStats) {
	lags := r.awaitTails(func(p rcconsumer.Position) bool { return knownLag(p) == 0 })
	m, c := r.monitor, &r.config
	m.update(func() {
		s = m.stats
		m.stats = kafka.ReaderStats{}
	})
	s.Messages = m.messages.Swap(0)
	s.Bytes = m.bytes.Swap(0)
	s.Offset = m.offset.Load()
	s.DeprecatedFetchesWithTypo = s.Fetches
	for i := range lags {
		s.Lag += knownLag(lags[i].Position)
	}
	queued := r.consumer.BufferedFetchRecords()
	if r.cursor != nil && r.cursor.peekedOffset.Load() >= 0 {
		queued += r.cursor.peekedCount.Load()
		s.Lag = r.lagBound(r.position().LastStableOffset)
	}
	s.MinBytes = int64(c.MinBytes)
	s.MaxBytes = int64(c.MaxBytes)
	s.MaxWait = c.MaxWait
	s.QueueLength = min(queued, int64(c.QueueCapacity))
	s.QueueCapacity = int64(c.QueueCapacity)
	s.ClientID = c.Dialer.ClientID
	s.Topic = c.Topic
	s.Partition = strconv.Itoa(c.Partition)
	if r.group != nil {
		s.Partition = "-1"
	}
	return s
}

// knownLag is 0 until the start offset is known.
func knownLag(p rcconsumer.Position) int64 {
	if p.Next < 0 {
		return 0
	}
	return p.ReadableLag()
}

func observe(s *kafka.DurationStats, d time.Duration) {
	if s.Count == 0 || d < s.Min {
		s.Min = d
	}
	s.Count++
	s.Sum += d
	s.Max = max(s.Max, d)
	s.Avg = s.Sum / time.Duration(s.Count)
}
