//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"

	"github.com/creack/pty"
)

// terminalMain implements the script program "terminal COMMAND [INPUT]". It runs a
// shell command with a controlling terminal, types a line of input, and writes
// the terminal's output to the file "tty". testscript's ttyout would lose output,
// because it closes the terminal without draining it.
func terminalMain() {
	if err := runInTerminal(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runInTerminal(command string, input []string) error {
	controller, tty, err := pty.Open()
	if err != nil {
		return err
	}
	defer controller.Close()
	cmd := exec.Command("sh", "-c", command)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.ExtraFiles = []*os.File{tty}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Ctty: 3}
	for _, line := range input {
		cmd.Stdin = tty
		if _, err := fmt.Fprintln(controller, line); err != nil {
			return err
		}
	}
	if err := errors.Join(cmd.Start(), tty.Close()); err != nil {
		return err
	}
	output, _ := io.ReadAll(controller) // EIO follows the last byte
	return errors.Join(cmd.Wait(), os.WriteFile("tty", output, 0o644))
}
