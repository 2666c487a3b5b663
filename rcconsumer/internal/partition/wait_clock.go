package partition

import (
	"sync"
	"time"

	"example.com/readcommitted/internal/pass"
)

// waitClock is what a partition needs to time its waits; wait_time.go has the rules.
type waitClock struct {
	earlier earlierWait
	share   downloadShare
	// unshared is the time for which the partition has been reading since its latest response.
	unshared time.Duration
	// refillsTo is the fetch offset from which it has gone back for batches without room, or 0 once it is there again.
	refillsTo int64
}

// downloadShare measures a partition's part of its consumer's download.
type downloadShare struct {
	own, all int64 // of about the last shareHorizon bytes
	counted  int64 // Env.Downloaded at the partition's latest response
}

const shareHorizon = 2 * pass.MaxWaitBytes

// add records a response, and returns its share of the download since the previous one.
func (s *downloadShare) add(bytes, downloaded int64) float64 {
	all := max(bytes, downloaded-s.counted)
	s.counted = downloaded
	s.own += bytes
	s.all += all
	for s.all > shareHorizon {
		s.own /= 2
		s.all /= 2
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
	pass.Waited
	leaderEpoch int32
	proof       pass.Proof
}

// apply follows each scan.
func (e *earlierWait) apply(res *pass.Result) {
	switch {
	case res.Wait.Proof != pass.Proof{}:
		// That wait has reached its end. If its time stayed, a few rebalances would add up to the limit, and pass a hold.
		*e = earlierWait{proof: res.Wait.Proof}
	case res.Next >= e.proof.To && res.Next > e.LastOffset:
		*e = earlierWait{}
	case res.Next > e.LastOffset:
		// That wait is over. A later read of its batch, as in a replay, gets the whole time again.
		e.Waited = pass.Waited{}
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
