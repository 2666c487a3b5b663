package storage

import (
	"strconv"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// smallSegment is the smallest segment.bytes that every version of Apache Kafka
// takes.
const smallSegment = 1 << 20

// largestSegment bounds the segments of a cluster that has a minimum of its
// own: three of them are written.
const largestSegment = 4 * smallSegment

// smallSegments makes a partition with small segments, and returns their size.
// A cluster that has none is skipped.
func smallSegments(t *harness.T, configs ...string) (p model.Partition, size int) {
	p = t.NewPartition(append(configs, "segment.bytes="+strconv.Itoa(smallSegment))...)
	told := t.TopicConfig(p.Topic, "segment.bytes")
	size, err := strconv.Atoi(told)
	if err != nil || size <= 0 || size > largestSegment {
		t.SkipConfigMismatch("segment.bytes", told, strconv.Itoa(smallSegment))
	}
	return p, size
}

// segmented is a log of more than three segments. One transaction has records
// in each of them but the last, where its abort marker is; another one that is
// aborted fills a segment.
type segmented struct {
	*harness.ExpectedLog
	size int
	far  model.AbortedTxn // the transaction whose marker comes last
	log  *model.Log
}

func newSegmented(t *harness.T) segmented {
	p, size := smallSegments(t)
	s := segmented{ExpectedLog: &harness.ExpectedLog{T: t, Partition: p}, size: size}
	far, near, filler := s.NewProducer(), s.NewProducer(), s.NewProducer()
	near.WriteTxn(false, 2)
	near.WriteTxn(true, 1)
	s.far.ProducerID = far.ID
	for i := range 3 {
		if base := far.Write(1 + i); i == 0 {
			s.far.FirstOffset = base
		}
		near.WriteTxn(i == 1, 1)
		fill(filler, size, func() {})
		filler.Finish(i != 1)
	}
	near.WriteTxn(false, 1)
	far.Abort()
	near.WriteTxn(true, 1)
	t.WaitStable(p)
	s.log = s.VerifyLog()
	return s
}

// fill writes batches of more bytes than a segment has, with a call after each.
func fill(a *harness.RecordingProducer, size int, then func()) {
	a.Padding = harness.LargeRecordPadding
	for range size/(harness.LargeBatchRecords*harness.LargeRecordPadding) + 2 {
		a.Write(harness.LargeBatchRecords)
		then()
	}
	a.Padding = 0
}

// markerInLaterSegment is S-01.
func markerInLaterSegment(t *harness.T) {
	s := newSegmented(t)
	marker := s.log.Transaction(s.log.Search(s.far.FirstOffset)).Marker
	far := 0
	for _, limit := range []int32{1, harness.LargeFetchBytes} {
		for _, a := range s.WantAllFetches(s.log, 0, harness.FetchSpec{PartitionMaxBytes: limit}) {
			if a.HasDataOf(s.far) && harness.BytesBetween(s.log, a.End(), marker) > 2*s.size {
				far++
			}
		}
	}
	t.Precondition(far > 0, "no answer with data of the transaction ends %d bytes before its marker", 2*s.size)
	s.WantDelivered(0, harness.FetchSpec{PartitionMaxBytes: harness.LargeFetchBytes})
	t.Notef("segment.bytes is %d; %d answers end two segments and more before the marker of a transaction in them", s.size, far)
}

// fetchSpansSegments is S-02.
func fetchSpansSegments(t *harness.T) {
	s := newSegmented(t)
	whole := harness.BytesBetween(s.log, 0, s.log.End)
	t.Precondition(whole > 3*s.size, "the log of %s has %d bytes", s.Partition, whole)
	s.WantDelivered(0, harness.FetchSpec{})
	s.WantAllFetches(s.log, 0, harness.FetchSpec{})
	for _, from := range s.everyBytes(s.size / 2) {
		s.WantAllFetches(s.log, from, harness.FetchSpec{})
	}
}

// everyBytes are offsets about so many bytes apart.
func (s *segmented) everyBytes(apart int) (offsets []int64) {
	n := 0
	for i := range s.log.Batches {
		if n += len(s.log.Batches[i].Raw); n >= apart {
			offsets, n = append(offsets, s.log.Batches[i].Last), 0
		}
	}
	return offsets
}
