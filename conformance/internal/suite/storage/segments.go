package storage

import (
	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// segmented is a log of more than three segments. One transaction has records
// throughout the log and its abort marker in the last segment. A second aborted
// transaction fills a whole segment.
type segmented struct {
	*harness.ExpectedLog
	size    int
	longTxn model.AbortedTxn // the transaction that spans the log
	log     *model.Log
}

func newSegmented(t *harness.T) segmented {
	p, size := t.SmallSegments()
	return writeSegmented(t, p, size)
}

func writeSegmented(t *harness.T, p model.Partition, size int) segmented {
	s := segmented{ExpectedLog: &harness.ExpectedLog{T: t, Partition: p}, size: size}
	far, near, filler := s.NewProducer(), s.NewProducer(), s.NewProducer()
	near.WriteTxn(false, 2)
	near.WriteTxn(true, 1)
	s.longTxn.ProducerID = far.ID
	for i := range 3 {
		if base := far.Write(1 + i); i == 0 {
			s.longTxn.FirstOffset = base
		}
		near.WriteTxn(i == 1, 1)
		filler.Fill(size, func() {})
		filler.Finish(i != 1)
	}
	near.WriteTxn(false, 1)
	far.Abort()
	near.WriteTxn(true, 1)
	t.WaitStable(p)
	s.log = s.VerifyLog()
	return s
}

// markerInLaterSegment runs S-01.
func markerInLaterSegment(t *harness.T) {
	s := newSegmented(t)
	marker := s.log.Transaction(s.log.Search(s.longTxn.FirstOffset)).Marker
	far := 0
	oversized := ""
	for _, limit := range []int32{1, harness.LargeFetchBytes} {
		responses := s.WantAllFetches(s.log, 0, harness.FetchSpec{PartitionMaxBytes: limit})
		oversized = harness.DescribeOversized(responses, int(limit))
		for _, a := range responses {
			if a.HasDataOf(s.longTxn) && harness.BytesBetween(s.log, a.End(), marker) > 2*s.size {
				far++
			}
		}
	}
	t.Precondition(far > 0, "no response with records of the transaction ends more than %d bytes before its marker%s", 2*s.size, oversized)
	s.WantDelivered(0, harness.FetchSpec{PartitionMaxBytes: harness.LargeFetchBytes})
	t.Notef("segment.bytes is %d; %d responses with records of the transaction end more than two segments before its marker", s.size, far)
}

// fetchSpansSegments runs S-02.
func fetchSpansSegments(t *harness.T) {
	s := newSegmented(t)
	whole := harness.BytesBetween(s.log, 0, s.log.End)
	t.Precondition(whole > 3*s.size, "the log of %s has %d bytes", s.Partition, whole)
	s.WantDelivered(0, harness.FetchSpec{})
	s.WantAllFetches(s.log, 0, harness.FetchSpec{})
	for _, from := range s.offsetsEvery(s.size / 2) {
		s.WantAllFetches(s.log, from, harness.FetchSpec{})
	}
}

// offsetsEvery returns offsets spaced roughly the given number of bytes apart.
func (s *segmented) offsetsEvery(apart int) (offsets []int64) {
	n := 0
	for i := range s.log.Batches {
		n += len(s.log.Batches[i].Raw)
		if n >= apart {
			offsets = append(offsets, s.log.Batches[i].Last)
			n = 0
		}
	}
	return offsets
}
