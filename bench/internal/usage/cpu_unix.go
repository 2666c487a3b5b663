//go:build unix

package usage

import (
	"syscall"
	"time"
)

// CPU returns the user and system CPU time of the process, including garbage
// collection.
func CPU() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
