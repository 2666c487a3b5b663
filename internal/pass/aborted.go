package pass

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/scanned"
)

// filterAborted copies into s.list the aborted transactions that may affect the
// scanned batches: those that start at or below the last offset and pass the
// producer filter. Brokers list transactions up to the end of a segment, so the
// full list can be very long relative to the data.
func (s *scratch) filterAborted(list []kmsg.FetchResponseTopicPartitionAbortedTransaction) {
	s.list = s.list[:0]
	if len(list) == 0 || len(s.headers) == 0 {
		return
	}
	var producers producerFilter
	for i := range s.headers {
		if id := s.headers[i].ProducerID; i == 0 || id != s.headers[i-1].ProducerID {
			producers.add(id)
		}
	}
	last := s.headers[len(s.headers)-1].LastOffset
	for i := range list {
		if a := &list[i]; a.FirstOffset <= last && producers.has(a.ProducerID) {
			s.list = append(s.list, abortset.AbortedTransaction{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
		}
	}
}

// appendDuplicates follows listed. It reports each entry that the list has more than once.
func (s *scratch) appendDuplicates(anomalies []Anomaly) []Anomaly {
	slices.SortFunc(s.list, func(a, b abortset.AbortedTransaction) int {
		return cmp.Or(cmp.Compare(a.FirstOffset, b.FirstOffset), cmp.Compare(a.ProducerID, b.ProducerID))
	})
	for i := 1; i < len(s.list); i++ {
		if a := s.list[i]; a == s.list[i-1] && (i == 1 || a != s.list[i-2]) {
			anomalies = append(anomalies, Anomaly{Kind: abortset.Duplicate, ProducerID: a.ProducerID, Offset: a.FirstOffset, FirstOffset: a.FirstOffset, Batch: -1})
		}
	}
	return anomalies
}

// listed returns the batches in s with the verdicts of the list alone.
func (s *scratch) listed(records []byte, list []kmsg.FetchResponseTopicPartitionAbortedTransaction) scanned.Batches {
	s.filterAborted(list)
	s.set.Reset(s.list)
	s.listVerdicts = s.listVerdicts[:0]
	for _, h := range s.headers {
		s.listVerdicts = append(s.listVerdicts, s.set.Judge(h))
	}
	return scanned.Batches{Records: records, Infos: s.batches, Headers: s.headers, Verdicts: s.listVerdicts}
}

// producerFilter is a Bloom filter of producer IDs with one hash function. It
// has false positives but no false negatives.
type producerFilter [1 << (producerFilterBits - 6)]uint64

const producerFilterBits = 12

func (f *producerFilter) add(id int64) { i := f.index(id); f[i>>6] |= 1 << (i & 63) }

func (f *producerFilter) has(id int64) bool { i := f.index(id); return f[i>>6]&(1<<(i&63)) != 0 }

// index uses Fibonacci hashing to spread consecutive producer IDs.
func (*producerFilter) index(id int64) uint64 {
	return uint64(id) * 0x9e3779b97f4a7c15 >> (64 - producerFilterBits)
}
