//go:build unix

package check

import (
	"os/exec"
	"syscall"
)

// setProcessGroup runs cmd in a new process group, and kills the whole group on
// cancellation.
func setProcessGroup(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
