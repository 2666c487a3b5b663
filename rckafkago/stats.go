package rckafkago

import (
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
)

// Stats returns the gauges, and the counters since the previous call. Lag is the readable lag of
// all assigned partitions. ReadTime, FetchSize and FetchBytes are zero.
func (r *Reader) Stats() (s kafka.ReaderStats) {
	m, c := r.monitor, &r.config
	m.update(func() {
		s = m.stats
		m.stats = kafka.ReaderStats{}
	})
	s.Messages = m.messages.Swap(0)
	s.Bytes = m.bytes.Swap(0)
	s.Offset = m.offset.Load()
	s.DeprecatedFetchesWithTypo = s.Fetches
	for _, p := range r.consumer.Lag() {
		if p.Next >= 0 {
			s.Lag += p.ReadableLag()
		}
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

func observe(s *kafka.DurationStats, d time.Duration) {
	if s.Count == 0 || d < s.Min {
		s.Min = d
	}
	s.Count++
	s.Sum += d
	s.Max = max(s.Max, d)
	s.Avg = s.Sum / time.Duration(s.Count)
}
