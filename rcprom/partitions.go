package rcprom

import (
	"math"
	"strconv"
	"time"

	"example.com/readcommitted/rcconsumer"
)

type partition = rcconsumer.PartitionMetrics

var partitionGauges = []struct {
	metric *metric
	value  func(partition) (value float64, known bool)
	merge  func(a, b float64) float64 // combines a topic's partitions; nil if that has no meaning
}{
	{
		metric: partitionGauge("position", "Next offset to consume."),
		value:  func(p partition) (float64, bool) { return offset(p.Next) },
	},
	{
		metric: partitionGauge("committed_offset", "The group's committed offset."),
		value:  func(p partition) (float64, bool) { return offset(p.Committed) },
	},
	{
		metric: partitionGauge("last_stable_offset", "First offset of the oldest open transaction, or else the high watermark."),
		value:  func(p partition) (float64, bool) { return offset(p.LastStableOffset) },
	},
	{
		metric: partitionGauge("high_watermark", "Offset after the last replicated record."),
		value:  func(p partition) (float64, bool) { return offset(p.HighWatermark) },
	},
	{
		metric: partitionGauge("readable_lag_records", "Offsets that can be consumed now, including those of markers and aborted records."),
		value: func(p partition) (float64, bool) {
			return float64(p.ReadableLag()), p.Next >= 0 && (p.ReadableLag() > 0 || p.OldestUnread == 0) // CaughtUp is false until a refresh
		},
		merge: sum,
	},
	{
		metric: partitionGauge("held_back_records", "Offsets that open transactions block: high watermark minus last stable offset."),
		value:  func(p partition) (float64, bool) { return float64(p.HeldBack()), endOffsetsKnown(p) },
		merge:  sum,
	},
	{
		metric: partitionGauge("held_back_seconds", "How long the current last stable offset has been seen below the high watermark."),
		value:  func(p partition) (float64, bool) { return p.HeldBackFor.Seconds(), endOffsetsKnown(p) },
		merge:  math.Max,
	},
	{
		metric: partitionGauge("missing_marker", "1 if the partition is held at a transaction whose marker is missing, otherwise 0."),
		value:  func(p partition) (float64, bool) { return boolValue(p.Hold != nil), p.Next >= 0 },
		merge:  sum,
	},
	{
		metric: partitionGauge("stable_offset_age_seconds", "Time since the current last stable offset was first seen. It also grows in an idle partition."),
		value: func(p partition) (float64, bool) {
			return time.Since(p.StableSince).Seconds(), !p.StableSince.IsZero()
		},
	},
	{
		metric: partitionGauge("offset_sampled_timestamp_seconds", "Unix time at which a broker last reported the end offsets."),
		value:  func(p partition) (float64, bool) { return timestamp(p.UpdatedAt) },
		merge:  math.Min,
	},
}

func partitionGauge(name, help string) *metric {
	return gauge("partition_"+name, help, "topic", "partition")
}

func offset(o int64) (value float64, known bool) { return float64(o), o >= 0 }

func endOffsetsKnown(p partition) bool { return p.LastStableOffset >= 0 && p.HighWatermark >= 0 }

func sum(a, b float64) float64 { return a + b }

func (s scrape) sendByPartition(partitions []partition) {
	for _, p := range partitions {
		id := strconv.Itoa(int(p.Partition))
		for _, g := range partitionGauges {
			if value, known := g.value(p); known {
				s.send(g.metric, value, p.Topic, id)
			}
		}
	}
}

// sendByTopic keeps an empty partition label, because a registry requires the
// same label names from all of its consumers.
func (s scrape) sendByTopic(partitions []partition) {
	for _, g := range partitionGauges {
		if g.merge == nil {
			continue
		}
		topics := make(map[string]float64)
		for _, p := range partitions {
			value, known := g.value(p)
			if !known {
				continue
			}
			if others, ok := topics[p.Topic]; ok {
				value = g.merge(others, value)
			}
			topics[p.Topic] = value
		}
		for topic, value := range topics {
			s.send(g.metric, value, topic, "")
		}
	}
}
