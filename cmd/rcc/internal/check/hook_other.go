//go:build !unix

package check

import "os/exec"

func setProcessGroup(*exec.Cmd) {}
