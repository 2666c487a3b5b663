//go:build unix && !linux

package clientcheck

import "syscall"

func isolation() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

func killMarked(string) {}
