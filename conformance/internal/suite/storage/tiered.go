package storage

import (
	"example.com/readcommitted/conformance/internal/harness"
)

// tieredSeam runs S-08. The long transaction holds back the LSO, so no segment can
// be tiered until the whole log is written.
func tieredSeam(t *harness.T) {
	t.AllowUnorderedAbortedTxns() // Apache Kafka collects those of a remote read in a hash set
	p, size := t.NewTieredPartition()
	s := writeSegmented(t, p, size)
	seam := t.WaitTiered(s.log, size)

	// A remote read that is slow or over its quota is empty, so these fetches retry.
	spec := harness.FetchSpec{MaxWait: harness.LongMaxWait, PartitionMaxBytes: harness.LargeFetchBytes}
	s.WantAllFetches(s.log, 0, spec)
	spec.PartitionMaxBytes = 1
	for _, from := range append(s.offsetsEvery(s.size/2), s.longTxn.FirstOffset, seam-1, min(seam, s.log.End-1)) {
		s.WantFetches(s.log, from, from+1, spec)
	}
}
