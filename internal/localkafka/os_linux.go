package localkafka

import (
	"fmt"
	"syscall"
)

// dieWithParent returns attributes that make the kernel kill the child, even if
// it is paused, when the parent thread exits.
func dieWithParent() *syscall.SysProcAttr {
	attr := newProcessGroup()
	attr.Pdeathsig = syscall.SIGKILL
	return attr
}

// awaitStop waits until all threads of a child have stopped or exited, without reaping it.
// SIGSTOP goes to one thread, and the others run on until that one is scheduled.
func awaitStop(pid int) error {
	const byPID = 1 // P_PID
	for {
		_, _, errno := syscall.Syscall6(syscall.SYS_WAITID, byPID, uintptr(pid), 0, syscall.WSTOPPED|syscall.WEXITED|syscall.WNOWAIT, 0, 0)
		if errno == 0 || errno == syscall.ECHILD {
			return nil
		}
		if errno != syscall.EINTR {
			return fmt.Errorf("localkafka: wait for process %d to stop: %w", pid, errno)
		}
	}
}
