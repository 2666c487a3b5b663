//go:build !unix

package bench

import "time"

// cpuTime returns 0, because this platform has no getrusage.
func cpuTime() time.Duration { return 0 }
