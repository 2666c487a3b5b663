package segment

import (
	"os"
	"sync"
)

const aheadSize = 2 << 20

// readAhead reads the next part of a file while the current one is checked. Both
// take about equally long.
type readAhead struct {
	// Each buffer is read into its second half. The first receives the unfinished
	// batch at the end of the other buffer.
	filling, inUse []byte

	done     sync.WaitGroup
	f        *os.File
	position int64
	complete bool
}

func (a *readAhead) start(f *os.File, position int64) {
	if a.filling == nil {
		a.filling = make([]byte, 2*aheadSize)
	}
	a.f, a.position = f, position
	a.done.Go(func() {
		_, err := f.ReadAt(a.filling[aheadSize:], position) // the reader repeats a failed read
		a.complete = err == nil
	})
}

// extend returns window, which ends at position, with any bytes that were read ahead
// from there. It must precede each start.
func (a *readAhead) extend(window []byte, f *os.File, position int64) []byte {
	a.done.Wait()
	if !a.complete || a.f != f || a.position != position || len(window) > aheadSize {
		return window
	}
	extended := a.filling[aheadSize-len(window):]
	copy(extended, window)
	a.filling, a.inUse, a.complete = a.inUse, a.filling, false
	return extended
}
