//go:build !unix

package clientcheck

import (
	"os"
	"syscall"
)

func isolation() *syscall.SysProcAttr { return nil }

func interruptGroup(*os.Process) (sent bool) { return false }

func killGroup(p *os.Process) { _ = p.Kill() } // fails if it has exited

func killMarked(string) {}

func wasKilled(*os.ProcessState) bool { return false }
