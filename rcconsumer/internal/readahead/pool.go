package readahead

import "sync"

// Pool shares memory among runs. It is safe for concurrent use.
type Pool struct {
	limit int64

	mu           sync.Mutex
	runs         int64
	used         int64 // at most limit
	lent         int64 // the part of used that is for no run
	joinAttempts uint64
}

// NewPool returns a pool of limit bytes.
func NewPool(limit int64) *Pool { return &Pool{limit: limit} }

// HasRoom reports whether a run could join. It counts as an attempt.
func (p *Pool) HasRoom() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.attemptLocked()
}

// Join admits a run, unless its share or the free memory is too small to be of use. The run
// must call Leave when it ends.
func (p *Pool) Join() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.attemptLocked() {
		return false
	}
	p.runs++
	return true
}

func (p *Pool) attemptLocked() bool {
	p.joinAttempts++
	return p.limit/(p.runs+1) >= RangeBytes && p.limit-p.used >= 2*RangeBytes
}

// JoinAttempts returns a number that grows whenever a run wants to start.
func (p *Pool) JoinAttempts() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.joinAttempts
}

// Leave undoes Join.
func (p *Pool) Leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.runs--
}

// Share returns the window of each run.
func (p *Pool) Share() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return (p.limit - p.lent) / max(1, p.runs)
}

// Acquire takes n bytes, if they are free.
func (p *Pool) Acquire(n int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used+n > p.limit {
		return false
	}
	p.used += n
	return true
}

// Release returns n bytes.
func (p *Pool) Release(n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used -= n
}

// Lend is like Acquire, for an ordinary response. That stays buffered for as long as its application stalls, so
// at least half of the pool remains for runs, and nothing is lent during one.
func (p *Pool) Lend(n int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.runs > 0 || p.used+n > p.limit/2 {
		return false
	}
	p.used += n
	p.lent += n
	return true
}

// Repay undoes Lend.
func (p *Pool) Repay(n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used -= n
	p.lent -= n
}
