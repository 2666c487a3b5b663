package clientcheck

import (
	"bytes"
	"os"
	"strconv"
	"syscall"
	"time"
)

// isolation gives a program its own process group, and ends it even if rcc is killed.
func isolation() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// killMarked kills the processes that have left the group, by a variable in their environment. It
// repeats the search, because they may be starting others.
func killMarked(variable string) {
	for deadline := time.Now().Add(drainTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		found := false
		entries, _ := os.ReadDir("/proc") // without it, only the group is killed
		for _, entry := range entries {
			pid, err := strconv.Atoi(entry.Name())
			if err != nil {
				continue
			}
			if env, _ := os.ReadFile("/proc/" + entry.Name() + "/environ"); bytes.Contains(env, []byte(variable)) {
				found = true
				_ = syscall.Kill(pid, syscall.SIGKILL) // fails if it has exited
			}
		}
		if !found {
			return
		}
	}
}
