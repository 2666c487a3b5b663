package pass

import "sync"

// scanners reuses scratch memory, which grows with the number of batches.
// Allocating it would dominate the cost of a response full of aborted data.
var scanners = sync.Pool{New: func() any { return new(Scanner) }}

// GetScanner returns a scanner from a pool.
func GetScanner() *Scanner {
	s, _ := scanners.Get().(*Scanner)
	return s
}

// PutScanner returns a scanner to the pool.
func PutScanner(s *Scanner) { scanners.Put(s) }
