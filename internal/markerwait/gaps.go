package markerwait

import (
	"encoding/binary"
	"slices"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
)

// A response that begins above its fetch offset claims that the offsets in between have no batch. Usually
// compaction has removed them. But a Fetch can race with Kafka's cleaner, and miss the segments that it merges:
//
//	log         [= = . .] [= . = =] [= = = =]      [ ] a segment, = a batch, . removed
//	response         ^              [-------]
//	            fetch offset
//
// A later request finds those batches in the merged segment. So a Wait passes such a gap only if two
// responses have shown it, and the second was requested after the first had arrived.
//
// A response is one piece of one segment, so the gaps between its batches need no confirmation. That includes
// the gap before its truncated last batch, which is where the next response begins.

// MayHaveJumped reports whether a response whose first batch begins at base can have missed a segment. The segment
// of the fetch offset and the missed one have at least one offset each.
func MayHaveJumped(fetchOffset, base int64) bool { return base-1 > fetchOffset }

// StartFunc returns the offset at which a response begins, given its first batch. It may have to decode that.
type StartFunc func(first batchdecode.Batch, fetchOffset int64) int64

// span is the offsets from first up to end.
type span struct{ first, end int64 }

func (g span) contains(offset int64) bool { return g.first <= offset && offset < g.end }

// maxKnownGaps bounds the memory of a partition at 4 kB. A forgotten gap is confirmed again.
const maxKnownGaps = 256

// gapCheck confirms the gaps in the log of one replica. The zero value knows none.
type gapCheck struct {
	// known holds confirmed gaps at which a request may begin, because a skim reads them twice.
	known []span
	// suspect has been at the start of one response.
	suspect span
	// copied is a copy of that response, if there was room. The confirmation then needs only one batch.
	copied responseCopy
}

type responseCopy struct {
	records    []byte
	list       []kmsg.FetchResponseTopicPartitionAbortedTransaction
	firstBytes int // of its first batch
}

func (h *responseCopy) bytes() int { return len(h.records) + len(h.list)*int(unsafe.Sizeof(h.list[0])) }

func (c *gapCheck) bytes() int { return c.copied.bytes() + len(c.known)*int(unsafe.Sizeof(span{})) }

// confirm is [Wait.ConfirmStart].
func (c *gapCheck) confirm(fetchOffset int64, part *kmsg.FetchResponseTopicPartition, room int, startOf StartFunc) *kmsg.FetchResponseTopicPartition {
	suspect, copied := c.suspect, c.copied
	c.suspect = span{}
	c.dropCopy()

	first, _, err := batchdecode.NextUnchecked(part.RecordBatches)
	if err != nil {
		// The scan passes no offset, and reports the error.
		return part
	}
	shown := span{fetchOffset, startOf(first, fetchOffset)}
	if suspect.contains(fetchOffset) {
		// Either response may have jumped, so the lower start wins.
		c.learn(span{fetchOffset, min(suspect.end, shown.end)})
	}

	switch {
	case copied.records != nil && suspect.first == fetchOffset && suspect.end <= shown.end:
		confirmed := *part // the end offsets of the later response are more recent
		confirmed.RecordBatches = copied.records
		confirmed.AbortedTransactions = copied.list
		return &confirmed
	case c.passes(shown):
		return part
	}

	c.suspect = shown
	response := responseCopy{records: part.RecordBatches, list: part.AbortedTransactions}
	if response.bytes() <= room {
		// The response itself cannot wait, because the confirmation may need its share of the budget.
		c.copied = responseCopy{records: slices.Clone(response.records), list: slices.Clone(response.list), firstBytes: len(first.Bytes())}
	}
	return nil
}

// dropCopy has the suspect gap confirmed by a response of the ordinary size.
func (c *gapCheck) dropCopy() { c.copied = responseCopy{} }

func (c *gapCheck) passes(g span) bool {
	return !MayHaveJumped(g.first, g.end) || slices.ContainsFunc(c.known, func(k span) bool { return k.first <= g.first && g.end <= k.end })
}

// learn records a gap that needs no further confirmation.
func (c *gapCheck) learn(g span) {
	if c.passes(g) {
		return
	}
	if len(c.known) == maxKnownGaps {
		// A skim goes back to the oldest ones first, so the newest gives way.
		c.known = c.known[:maxKnownGaps-1]
	}
	c.known = append(c.known, g)
}

// learnFromTruncated records the gap between the end of a response's whole batches, and the truncated one after them.
func (c *gapCheck) learnFromTruncated(end int64, truncated []byte) {
	const baseOffsetBytes = 8
	if len(truncated) >= baseOffsetBytes {
		c.learn(span{end, max(end, int64(binary.BigEndian.Uint64(truncated)))})
	}
}

// trim forgets the gaps below an offset.
func (c *gapCheck) trim(below int64) {
	c.known = slices.DeleteFunc(c.known, func(g span) bool { return g.end <= below })
	if len(c.known) == 0 {
		c.known = nil
	}
}
