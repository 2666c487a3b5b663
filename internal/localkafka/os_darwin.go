package localkafka

import "syscall"

// dieWithParent only sets the process group. macOS has no parent death signal,
// so cleanup relies on the watchdog shell.
func dieWithParent() *syscall.SysProcAttr { return newProcessGroup() }

// awaitStop does not wait on macOS.
func awaitStop(int) error { return nil }
