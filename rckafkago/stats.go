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
	m.update(func() { s, m.stats = m.stats, kafka.ReaderStats{} })
	s.Messages, s.Bytes, s.Offset, s.DeprecatedFetchesWithTypo = m.messages.Swap(0), m.bytes.Swap(0), m.offset.Load(), s.Fetches
	for _, p := range r.consumer.Lag() {
		if p.Next >= 0 {
			s.Lag += p.ReadableLag()
		}
	}
	s.MinBytes, s.MaxBytes, s.MaxWait = int64(c.MinBytes), int64(c.MaxBytes), c.MaxWait
	s.QueueLength, s.QueueCapacity = min(r.consumer.BufferedFetchRecords(), int64(c.QueueCapacity)), int64(c.QueueCapacity)
	if s.ClientID, s.Topic, s.Partition = c.Dialer.ClientID, c.Topic, strconv.Itoa(c.Partition); r.group != nil {
		s.Partition = "-1"
	}
	return s
}

func observe(s *kafka.DurationStats, d time.Duration) {
	if s.Count == 0 || d < s.Min {
		s.Min = d
	}
	s.Count, s.Sum, s.Max = s.Count+1, s.Sum+d, max(s.Max, d)
	s.Avg = s.Sum / time.Duration(s.Count)
}
