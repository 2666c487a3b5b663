package programs

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// instance is one ingest process.
type instance struct {
	name          string
	out, log      tail
	cmd           *exec.Cmd
	watchdog      *exec.Cmd
	watchdogStdin io.Closer
	done          chan struct{} // closed when the process exits
	err           error         // result of cmd.Wait
	killed        bool
}

// watchdogScript kills process $1 when the script's standard input closes, which
// happens when the test binary exits.
const watchdogScript = `read -r _; kill -9 "$1" 2>/dev/null`

// startInstance starts an ingest process that writes its output and log to dir.
func startInstance(t *testing.T, binary, name, dir string, args ...string) *instance {
	t.Helper()
	i := &instance{name: name, done: make(chan struct{})}
	i.out.name = filepath.Join(dir, name+".jsonl")
	i.log.name = filepath.Join(dir, name+".log")
	log, err := os.Create(i.log.name)
	require.NoError(t, err)
	defer log.Close() // the process has its own descriptor
	i.cmd = exec.Command(binary, append([]string{"-out", i.out.name}, args...)...)
	i.cmd.Stderr = log
	require.NoError(t, i.cmd.Start())
	i.watchdog = exec.Command("/bin/sh", "-c", watchdogScript, "sh", strconv.Itoa(i.cmd.Process.Pid))
	i.watchdogStdin, err = i.watchdog.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, i.watchdog.Start())
	go func() {
		i.err = i.cmd.Wait()
		close(i.done)
	}()
	t.Cleanup(func() {
		i.kill()
		if t.Failed() {
			t.Logf("log tail of %s:\n%s", name, i.logTail())
		}
	})
	return i
}

// kill sends SIGKILL to the process and its watchdog, and waits for both.
func (i *instance) kill() {
	i.killed = i.killed || !i.exited()
	_ = i.cmd.Process.Kill() // fails if the process has already exited
	<-i.done
	_ = i.watchdog.Process.Kill()
	_ = i.watchdog.Wait() // always reports the kill
	_ = i.watchdogStdin.Close()
}

func (i *instance) exited() bool {
	select {
	case <-i.done:
		return true
	default:
		return false
	}
}

// terminate sends SIGTERM and requires exit code 0.
func (i *instance) terminate(t *testing.T) {
	t.Helper()
	require.False(t, i.exited(), "%s exited unexpectedly: %v", i.name, i.err)
	require.NoError(t, i.cmd.Process.Signal(syscall.SIGTERM))
	kafkatest.Wait(t, i.name+" to exit after SIGTERM", func(context.Context) (string, bool) { return i.logTail(), i.exited() })
	require.NoError(t, i.err, "%s: %s", i.name, i.logTail())
}

// logTail returns the last 20 lines of the process's log.
func (i *instance) logTail() string {
	b, err := os.ReadFile(i.log.name)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(lines[max(0, len(lines)-20):], "\n")
}

// tail follows a growing file.
type tail struct {
	name    string
	offset  int64
	partial string // incomplete last line
}

// lines returns the lines completed since the previous call.
func (f *tail) lines() ([]string, error) {
	file, err := os.Open(f.name)
	if os.IsNotExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	b, err := io.ReadAll(io.NewSectionReader(file, f.offset, 1<<62))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.name, err)
	}
	f.offset += int64(len(b))
	all := strings.Split(f.partial+string(b), "\n")
	f.partial = all[len(all)-1]
	return all[:len(all)-1], nil
}
