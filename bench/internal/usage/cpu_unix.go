//go:build unix

package usage

import (
	"syscall"
	"time"
)

// CPU returns the user and system CPU time of the process, including garbage
// collection.
func CPU() time.Duration {
	u := rusage()
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func pageFaults() uint64 {
	u := rusage()
	return uint64(u.Minflt + u.Majflt)
}

func rusage() (u syscall.Rusage) {
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // zeros stand for unknown
	return u
}
