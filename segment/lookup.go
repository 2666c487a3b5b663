package segment

import (
	"errors"
	"sort"
)

// ListedEntry returns the entry that a broker lists for an aborted batch in a response that ends
// with it, or nil if it lists none. The batch ends at lastOffset, and before the byte endPosition
// of its file. An error means that the files cannot tell.
//
// A broker searches the transaction indexes from the batch's segment on, and stops after an entry
// whose LSO reaches an upper bound of the response. That bound only rises for a longer response,
// which therefore lists the entry too.
//
// Source: LocalLog.addAbortedTransactions, TransactionIndex.collectAbortedTxns.
func (l *Log) ListedEntry(producerID, lastOffset, endPosition int64) (*IndexEntry, error) {
	if l.named {
		return nil, errors.New("the indexes of other segments were not read; pass the directory")
	}
	at := l.segmentOf(lastOffset)
	if at < 0 {
		return nil, errors.New("the offset is below the first segment")
	}
	highestLSO := int64(-1)
	for e, problem := range indexEntries(l.segments[at:]) {
		if problem != nil {
			return nil, errors.New(problem.File + ": " + problem.Reason)
		}
		if e.ProducerID != producerID || e.FirstOffset > lastOffset || e.LastOffset < lastOffset {
			highestLSO = max(highestLSO, e.LastStableOffset)
			continue
		}
		if highestLSO <= lastOffset { // below every bound
			return &e, nil
		}
		if stops, err := l.stopsSearch(at, endPosition, highestLSO); stops || err != nil {
			return nil, err
		}
		return &e, nil
	}
	return nil, nil
}

// stopsSearch reports whether an LSO reaches the upper bound of a response that ends before a
// position of segment i. That bound is the next entry of the offset index, or the segment's end.
//
// Source: LogSegment.fetchUpperBoundOffset.
func (l *Log) stopsSearch(i int, position, lso int64) (bool, error) {
	s := l.segments[i]
	f := s.openCompanion(".index")
	defer f.close()
	next := sort.Search(int(f.size/offsetEntryLen), func(n int) bool {
		_, at, ok := s.offsetEntry(f, n)
		return !ok || at >= position
	})
	if bound, _, ok := s.offsetEntry(f, next); ok {
		return lso >= bound, nil
	}
	active := i == len(l.segments)-1
	end := l.limit(i)
	if active {
		end, _ = s.survey()
	}
	if lso < end && (active || f.err != nil) { // a copy of the active index may be incomplete
		return false, errors.New("an earlier entry has a wrong LSO, and no .index entry shows whether it hides this transaction")
	}
	return lso >= end, nil
}
