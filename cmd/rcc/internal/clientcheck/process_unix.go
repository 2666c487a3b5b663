//go:build unix

package clientcheck

import (
	"os"
	"syscall"
)

func interruptGroup(p *os.Process) (sent bool) { return syscall.Kill(-p.Pid, syscall.SIGINT) == nil }

func killGroup(p *os.Process) {
	_ = syscall.Kill(-p.Pid, syscall.SIGKILL) // fails if all have exited
	_ = p.Kill()                              // it may have left its group
}

// wasKilled reports whether a process ended by SIGKILL, as it does when memory runs out.
func wasKilled(state *os.ProcessState) bool {
	status, ok := state.Sys().(syscall.WaitStatus)
	return ok && status.Signaled() && status.Signal() == syscall.SIGKILL
}
