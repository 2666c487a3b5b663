package partition

import (
	"sync"
	"time"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
)

// waitClock is what a partition needs to time its waits; wait_time.go has the rules.
type waitClock struct {
	earlier earlierWait
	share   downloadShare
	reading readingTime
	// refillsTo is the fetch offset from which it has gone back for batches without room, or 0 once it is there again.
	refillsTo int64
}

// readingTime is the time for which a partition has been reading since its latest response.
type readingTime struct {
	all time.Duration
	// ofConnection divides that among the connections with a download. Their bytes count only once a response is whole.
	ofConnection time.Duration
}

func (r *readingTime) add(d time.Duration, connections int32) {
	r.all += d
	r.ofConnection += d / time.Duration(max(1, connections))
}

// maxTimePerMiB bounds the time of a response. A longer one is probably a pause of the broker, and not a download.
const maxTimePerMiB = 2 * time.Second

// own returns the part of the time that belongs to a response, given its share of the download.
func (r *readingTime) own(bytes int, share float64) time.Duration {
	return min(scale(r.all, share), r.ofConnection, scale(maxTimePerMiB, max(1, float64(bytes)/(1<<20))))
}

func scale(d time.Duration, share float64) time.Duration { return time.Duration(float64(d) * share) }

// downloadShare measures a partition's part of its consumer's download.
type downloadShare struct {
	own, all int64 // each earlier response of the partition counts half as much as the next
	counted  int64 // Env.Downloaded at the latest
}

// add records a response, and returns its share of the download since the previous one.
func (s *downloadShare) add(bytes, downloaded int64) float64 {
	all := max(bytes, downloaded-s.counted)
	s.counted = downloaded
	if all > 0 {
		s.own = s.own/2 + bytes
		s.all = s.all/2 + all
	}
	return float64(bytes) / float64(max(1, all))
}

// recent returns the share of the last few responses, and of all that have followed.
func (s *downloadShare) recent(downloaded int64) float64 {
	return float64(1+s.own) / float64(1+s.all+downloaded-s.counted)
}

// earlierWait is what a wait leaves to a later read of the same batch.
type earlierWait struct {
	// Waited counts only under this leader epoch. A new leader may have another log, and gets the whole time.
	markerwait.Waited
	leaderEpoch int32
	proof       markerwait.Proof
}

// apply follows each scan.
func (e *earlierWait) apply(res *pass.Result) {
	switch {
	case res.Wait.Proof != markerwait.Proof{}:
		// That wait has reached its end. If its time stayed, a few rebalances would add up to the limit, and pass a hold.
		*e = earlierWait{proof: res.Wait.Proof}
	case res.Next >= e.proof.To && res.Next > e.LastOffset:
		*e = earlierWait{}
	case res.Next > e.LastOffset:
		// That wait is over. A later read of its batch, as in a replay, gets the whole time again.
		e.Waited = markerwait.Waited{}
	}
}

// earlierWaits carries that from one assignment of a partition to the next. Otherwise frequent
// rebalances could begin the same wait forever. The zero value is empty. It is safe for concurrent use.
type earlierWaits struct {
	mu    sync.Mutex
	waits map[Key]earlierWait
}

// maxEarlierWaits bounds the memory for partitions that never return.
const maxEarlierWaits = 1 << 14

func (e *earlierWaits) put(k Key, wait earlierWait) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.waits == nil || len(e.waits) == maxEarlierWaits {
		e.waits = make(map[Key]earlierWait)
	}
	e.waits[k] = wait
}

func (e *earlierWaits) take(k Key) earlierWait {
	e.mu.Lock()
	defer e.mu.Unlock()
	wait := e.waits[k]
	delete(e.waits, k)
	return wait
}
