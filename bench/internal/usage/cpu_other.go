//go:build !unix

package usage

import "time"

// CPU returns 0, because this platform has no getrusage.
func CPU() time.Duration { return 0 }

func pageFaults() uint64 { return 0 }
