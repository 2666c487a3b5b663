package localkafka

import "syscall"

// dieWithParent returns attributes that make the kernel kill the child, even if
// it is paused, when the parent thread exits.
func dieWithParent() *syscall.SysProcAttr {
	attr := newProcessGroup()
	attr.Pdeathsig = syscall.SIGKILL
	return attr
}
