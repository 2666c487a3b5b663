package markerwait

import (
	"slices"
	"time"
	"unsafe"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/recycle"
	"example.com/readcommitted/internal/scanned"
	"example.com/readcommitted/internal/stated"
)

// batchRun holds consecutive batches of a response, or of a copy. While they wait, their verdicts are only the
// list's, and must not be applied.
type batchRun struct {
	scanned.Batches

	// Only for batches that wait:
	memory       int             // of the clone that these batches are a part of
	buffer       *recycle.Buffer // has their bytes, if those are reusable
	borrowed     Borrowed        // is set if their bytes are still in their response
	unstable     bool            // it is from a look-ahead, so its verdicts mean nothing
	waitingSince time.Time
}

// split returns the first n batches, and the others.
func (sb *batchRun) split(n int) (first, rest batchRun) {
	first = *sb
	rest = *sb
	first.Batches, rest.Batches = sb.Split(n)
	return first, rest
}

// clone returns a copy that refers neither to the response nor to the scanner, whose memory may be reused.
// If response is not nil, the copy has a buffer of the same pool.
func (sb *batchRun) clone(response *recycle.Buffer) batchRun {
	copied := sb.cloneHeaders()
	if sb.Records != nil {
		copied.Records, copied.buffer = response.Copy(sb.Records[sb.Start : sb.Start+sb.Size()])
	}
	return copied
}

// cloneHeaders is like clone, but leaves Records nil.
func (sb *batchRun) cloneHeaders() batchRun {
	return batchRun{
		Batches: scanned.Batches{Infos: slices.Clone(sb.Infos), Headers: slices.Clone(sb.Headers), Verdicts: slices.Clone(sb.Verdicts)},
		memory:  sb.copyMemory(),
	}
}

// countFitting returns the number of leading batches whose copies fit the room.
func (sb *batchRun) countFitting(room int) int {
	for i := range sb.Infos {
		room -= int(sb.Infos[i].Size) + batchMemory
		if room < 0 {
			return i
		}
	}
	return len(sb.Infos)
}

// copyMemory returns the memory that the batches would take while they wait.
func (sb *batchRun) copyMemory() int { return sb.Size() + len(sb.Headers)*batchMemory }

// batchMemory is the size of a waiting batch beyond its bytes.
const batchMemory = int(unsafe.Sizeof(abortset.Batch{}) + unsafe.Sizeof(scanned.Info{}) + unsafe.Sizeof(abortset.Deliver))

// useStated decides batch i, whose marker is lost or out of reach, if an entry covers it. An entry can be mistyped, or
// outlive its topic. So it replaces only a hold or the verdict of a list, and never that of a marker.
func (sb *batchRun) useStated(entries []stated.Outcome, i int, res *Result) (decided bool) {
	entry := stated.Covering(entries, &sb.Headers[i])
	if entry == nil {
		return false
	}
	sb.Verdicts[i] = entry.Verdict()
	sb.Infos[i].Stated = true
	res.Stated = stated.AppendNew(res.Stated, entry)
	return true
}
