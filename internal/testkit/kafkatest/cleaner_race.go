package kafkatest

import "testing"

// RacingCleaner returns private brokers on which a Fetch often races with the cleaner, or skips
// the test as [Real] does. The race needs a topic like [BusyCleanerTopic] that is being written.
// Without transactions, the cleaner must also find more than a full segment in one pass.
func RacingCleaner(t testing.TB, nodes int) *Cluster {
	t.Helper()
	return Real(t, Config{Nodes: nodes, Private: true, CleanerRace: true, Settings: map[string]string{
		"log.cleaner.backoff.ms": "100",
		"num.io.threads":         "16", // a Fetch holds its thread while it sleeps
	}})
}

// BusyCleanerTopic describes a compacted topic whose segments are rolled and merged several times a second.
func BusyCleanerTopic() TopicConfig {
	return TopicConfig{Config: map[string]string{
		"cleanup.policy": "compact", "segment.ms": "200", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0",
	}}
}
