package storage

import (
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Apache Kafka's defaults copy segments every 30 seconds and delete the local
// ones every 5 minutes.
const (
	tieringTimeout = 7 * time.Minute
	tieringPoll    = 500 * time.Millisecond
)

// tieredSeam runs S-08. The long transaction holds back the LSO, so no segment can
// be tiered until the whole log is written.
func tieredSeam(t *harness.T) {
	t.AllowUnorderedAbortedTxns() // Apache Kafka collects those of a remote read in a hash set
	s := newTiered(t)
	seam := int64(0)
	for deadline := time.Now().Add(t.Scale(tieringTimeout)); harness.BytesBetween(s.log, seam, s.log.End) > s.size; {
		if time.Now().After(deadline) {
			t.InconclusiveCausef(harness.CausePrecondition, "the local log of %s still starts at %d after %s", s.Partition, seam, t.Scale(tieringTimeout))
		}
		t.Sleep(tieringPoll, "the deletion of local segments")
		seam = t.ListOffset(s.Partition, model.ReadUncommitted, harness.EarliestLocalTimestamp)
	}
	start := t.ListOffset(s.Partition, model.ReadUncommitted, harness.EarliestTimestamp)
	t.Precondition(start == 0, "the log start offset of %s is %d", s.Partition, start)
	t.Notef("offsets below %d of %d are only in remote storage", seam, s.log.End)

	// A remote read that is slow or over its quota is empty, so these fetches retry.
	spec := harness.FetchSpec{MaxWait: harness.LongMaxWait, PartitionMaxBytes: harness.LargeFetchBytes}
	s.WantAllFetches(s.log, 0, spec)
	spec.PartitionMaxBytes = 1
	for _, from := range append(s.offsetsEvery(s.size/2), s.longTxn.FirstOffset, seam-1, min(seam, s.log.End-1)) {
		s.WantFetches(s.log, from, from+1, spec)
	}
}

// newTiered writes a segmented log to a topic that keeps only its active segment
// locally. It skips the scenario if the cluster has no tiered storage.
func newTiered(t *harness.T) segmented {
	var p model.Partition
	var size int
	end := t.Try(func() {
		p, size = t.SmallSegments("remote.storage.enable=true", "local.retention.bytes=1")
		if value := t.TopicConfig(p.Topic, "remote.storage.enable"); value != "true" {
			t.SkipConfigMismatch("remote.storage.enable", value, "true")
		}
		// Some brokers store unknown configs. They report no default for this one.
		t.TopicConfig(p.Topic, "local.retention.ms")
	})
	if end != nil {
		if end.Reason == harness.ReasonConfigRejected {
			end.Reason = harness.ReasonNoTiering
		}
		end.Propagate()
	}
	return writeSegmented(t, p, size)
}
