//go:build unix

package check

import (
	"os/exec"
	"syscall"
)

// setProcessGroup gives a command a process group of its own, all of which ends if the
// command has to be.
func setProcessGroup(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
