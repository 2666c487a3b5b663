//go:build linux

package servicetest

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

const childVariable = "SERVICETEST_CHILD"

// Main runs the tests, or program if Start has started this process.
func Main(m *testing.M, program func()) {
	if os.Getenv(childVariable) != "" {
		program()
		return
	}
	kafkatest.RaiseParallelism()
	m.Run()
}

// Process is killed when its test ends. A failed test logs its output.
type Process struct {
	t      testing.TB
	cmd    *exec.Cmd
	output string // a file
	exited chan struct{}
}

// Start runs the program of Main with further environment variables.
func Start(t testing.TB, env ...string) *Process {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(append(os.Environ(), childVariable+"=1"), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return start(t, cmd)
}

// start ends the process with its Pdeathsig.
func start(t testing.TB, cmd *exec.Cmd) *Process {
	p := &Process{t: t, cmd: cmd, output: filepath.Join(t.TempDir(), "output"), exited: make(chan struct{})}
	file, err := os.Create(p.output)
	require.NoError(t, err)
	cmd.Stdout = file
	cmd.Stderr = file
	require.NoError(t, cmd.Start())
	require.NoError(t, file.Close())
	go func() {
		_ = cmd.Wait() // ExitCode reports the result
		close(p.exited)
	}()
	t.Cleanup(func() {
		p.Kill()
		if output := p.Output(); t.Failed() {
			t.Logf("the last output of %s (%d):\n%s", filepath.Base(cmd.Path), cmd.Process.Pid, output[max(0, len(output)-3000):])
		}
	})
	return p
}

// Output returns stdout and stderr so far.
func (p *Process) Output() string {
	text, err := os.ReadFile(p.output)
	require.NoError(p.t, err)
	return string(text)
}

// AwaitOutput waits until the process has printed text.
func (p *Process) AwaitOutput(text string) {
	p.t.Helper()
	Await(p.t, "the output "+text, func() bool { return strings.Contains(p.Output(), text) })
}

// Running reports whether the process has not exited.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Signal fails the test if the process has exited.
func (p *Process) Signal(signal syscall.Signal) {
	p.t.Helper()
	require.NoError(p.t, p.cmd.Process.Signal(signal))
}

// Kill ends the process without a shutdown, and waits for that.
func (p *Process) Kill() {
	_ = p.cmd.Process.Signal(p.cmd.SysProcAttr.Pdeathsig) // it may have exited
	<-p.exited
}

// ExitCode waits for the process to exit.
func (p *Process) ExitCode() int {
	p.t.Helper()
	Await(p.t, "the exit", func() bool { return !p.Running() })
	return p.cmd.ProcessState.ExitCode()
}

// Stop requires a clean exit at SIGTERM.
func (p *Process) Stop() {
	p.t.Helper()
	p.Signal(syscall.SIGTERM)
	require.Zero(p.t, p.ExitCode())
}

// AwaitPage waits until a page has a text, at the first URL that the process has printed.
func (p *Process) AwaitPage(path, text string) {
	t := p.t
	t.Helper()
	p.AwaitOutput("http://")
	url := regexp.MustCompile(`http://\S+`).FindString(p.Output()) + path
	kafkatest.Wait(t, text, func(context.Context) (string, bool) {
		resp, err := http.Get(url)
		require.NoError(t, err)
		defer func() { _ = resp.Body.Close() }()
		page, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		return string(page), strings.Contains(string(page), text)
	})
}
