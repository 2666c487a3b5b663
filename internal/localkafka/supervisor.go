package localkafka

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"time"
)

// watchdogScript runs in a separate shell and reads "add PID" and "del PID"
// lines from a pipe. The pipe closes on Cluster.Close or when this process exits
// for any reason. The script then kills the registered processes and removes the
// cluster directory. It ignores terminal signals, and retries the removal
// because a killed broker may still complete a write.
const watchdogScript = `
trap '' HUP INT TERM
pids=
while read -r op pid; do
	case $op in
	add) pids="$pids $pid" ;;
	del)
		left=
		for p in $pids; do
			[ "$p" = "$pid" ] || left="$left $p"
		done
		pids=$left
		;;
	esac
done
for p in $pids; do
	kill -9 "$p" 2>/dev/null
done
i=0
while [ $i -lt 50 ]; do
	rm -rf "$1" 2>/dev/null && exit 0
	sleep 0.1
	i=$((i + 1))
done
exit 1
`

var errClusterClosed = errors.New("localkafka: cluster is closed")

// supervisor starts child processes that must not outlive this process.
//
// It registers each child with a watchdog shell. On Linux it also sets a parent
// death signal, which covers the window before registration. The kernel sends
// that signal when the parent thread exits, so all children are started from one
// thread that lives until close.
type supervisor struct {
	network  Network // of the children
	watchdog *exec.Cmd
	work     chan func()
	stopped  chan struct{} // closed when serve returns

	mu     sync.Mutex
	pipe   io.WriteCloser
	closed bool
	procs  map[*process]struct{}
}

func startSupervisor(dir string, network Network) (*supervisor, error) {
	s := &supervisor{network: network, work: make(chan func()), stopped: make(chan struct{}), procs: map[*process]struct{}{}}
	s.watchdog = exec.Command("/bin/sh", "-c", watchdogScript, "sh", dir)
	s.watchdog.SysProcAttr = newProcessGroup()
	pipe, err := s.watchdog.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("localkafka: %w", err)
	}
	s.pipe = pipe
	if err := s.watchdog.Start(); err != nil {
		return nil, fmt.Errorf("localkafka: start watchdog shell: %w", err)
	}
	go s.serve()
	return s, nil
}

// serve starts the children on a locked OS thread, which exits when serve
// returns.
func (s *supervisor) serve() {
	defer close(s.stopped)
	runtime.LockOSThread()
	for f := range s.work {
		f()
	}
}

// start starts cmd in a new process group.
func (s *supervisor) start(cmd *exec.Cmd) (*process, error) {
	cmd.SysProcAttr = dieWithParent()
	cmd.WaitDelay = 5 * time.Second
	p := &process{cmd: cmd, exited: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errClusterClosed
	}
	result := make(chan error)
	s.work <- func() { result <- s.network.Do(cmd.Start) }
	if err := <-result; err != nil {
		return nil, err
	}
	s.procs[p] = struct{}{}
	go s.wait(p)
	if _, err := fmt.Fprintf(s.pipe, "add %d\n", cmd.Process.Pid); err != nil {
		return nil, errors.Join(fmt.Errorf("localkafka: watchdog shell has exited: %w", err), cmd.Process.Kill())
	}
	return p, nil
}

// startWithLog is like start, and appends the output of cmd to a file.
func (s *supervisor) startWithLog(cmd *exec.Cmd, file string) (*process, error) {
	log, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }() // the child has its own descriptor
	cmd.Stdout = log
	cmd.Stderr = log
	return s.start(cmd)
}

// wait reaps the process and unregisters its PID, which the OS may then reuse.
func (s *supervisor) wait(p *process) {
	err := p.cmd.Wait()
	s.mu.Lock()
	delete(s.procs, p)
	if !s.closed {
		_, _ = fmt.Fprintf(s.pipe, "del %d\n", p.cmd.Process.Pid) // fails only if the watchdog has exited
	}
	s.mu.Unlock()
	p.err = err
	close(p.exited)
}

// close kills all children and waits for the watchdog to remove the directory.
func (s *supervisor) close() error {
	s.mu.Lock()
	s.closed = true
	running := s.procs
	s.procs = map[*process]struct{}{}
	s.mu.Unlock()

	var errs []error
	for p := range running {
		errs = append(errs, p.kill())
	}
	close(s.work)
	<-s.stopped
	errs = append(errs, s.pipe.Close())
	if err := s.watchdog.Wait(); err != nil {
		errs = append(errs, fmt.Errorf("localkafka: remove the cluster's directory: %w", err))
	}
	return errors.Join(errs...)
}

// process is a started child process. A nil *process behaves as if it had exited.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed once the process has been reaped
	err    error         // result of cmd.Wait; valid once exited is closed
}

func (p *process) running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// done returns a channel that is closed when the process has exited.
func (p *process) done() <-chan struct{} {
	if p == nil {
		closed := make(chan struct{})
		close(closed)
		return closed
	}
	return p.exited
}

// signal sends s to the process. It returns nil if the process has already
// exited.
func (p *process) signal(s os.Signal) error {
	if !p.running() {
		return nil
	}
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("localkafka: signal %v: %w", s, err)
	}
	return nil
}

// pause sends SIGSTOP and waits until the process has stopped or exited.
func (p *process) pause() error {
	if err := p.signal(sigPause); err != nil || !p.running() {
		return err
	}
	return awaitStop(p.cmd.Process.Pid)
}

// kill sends SIGKILL and waits until the process is reaped.
func (p *process) kill() error {
	err := p.signal(os.Kill)
	<-p.done()
	return err
}
