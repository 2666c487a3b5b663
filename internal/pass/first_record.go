package pass

import "example.com/readcommitted/internal/markerwait"

// StartOf returns the offset at which a response begins, given its first batch. The header does not tell that for a
// compressed legacy message, which has its last offset, nor for a batch that a proxy may have rebuilt.
func StartOf(first Batch, fetchOffset int64) int64 {
	base := first.BaseOffset()
	doubtful := first.Magic() < 2 || ((base < fetchOffset || base == 0) && !IsDense(first))
	latestStart := first.LastOffset() + 1 - int64(max(1, first.RecordCount()))
	if !doubtful || !markerwait.MayHaveJumped(fetchOffset, latestStart) {
		return base
	}
	return FirstRecord(first)
}

// maxFirstBatchBytes bounds the memory of FirstRecord, which is in no budget.
const maxFirstBatchBytes = 16 << 20

// FirstRecord decodes a batch, and returns the offset of its first record. If it finds none, it returns the last
// offset, which proves the least. Whoever needs the records reports the error.
func FirstRecord(b Batch) int64 {
	decoder := Decoder{MaxBatchBytes: maxFirstBatchBytes}
	records, err := decoder.Append(nil, Kept{Batch: b})
	if err != nil || len(records) == 0 {
		return b.LastOffset()
	}
	return records[0].Offset
}
