package localkafka

import (
	"errors"
	"fmt"
	"io"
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
const keeperScript = `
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

var errKeeperClosed = errors.New("localkafka: cluster is closed")

// supervisor starts child processes that must not outlive this process.
//
// It registers each child with a watchdog shell. On Linux it also sets a parent
// death signal, which covers the window before registration. The kernel sends
// that signal when the parent thread exits, so all children are started from one
// thread that lives until close.
type keeper struct {
	shell   *exec.Cmd
	work    chan func()
	stopped chan struct{} // closed when serve returns

	mu     sync.Mutex
	pipe   io.WriteCloser
	closed bool
	procs  map[*process]struct{}
}

func startKeeper(dir string) (*keeper, error) {
	k := &keeper{work: make(chan func()), stopped: make(chan struct{}), procs: map[*process]struct{}{}}
	k.shell = exec.Command("/bin/sh", "-c", keeperScript, "sh", dir)
	k.shell.SysProcAttr = ownGroup()
	pipe, err := k.shell.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("localkafka: %w", err)
	}
	k.pipe = pipe
	if err := k.shell.Start(); err != nil {
		return nil, fmt.Errorf("localkafka: start watchdog shell: %w", err)
	}
	go k.serve()
	return k, nil
}

// serve starts the children on a locked OS thread, which exits when serve
// returns.
func (k *keeper) serve() {
	defer close(k.stopped)
	runtime.LockOSThread()
	for f := range k.work {
		f()
	}
}

// start starts cmd in a new process group.
func (k *keeper) start(cmd *exec.Cmd) (*process, error) {
	cmd.SysProcAttr = dieWithParent()
	cmd.WaitDelay = 5 * time.Second
	p := &process{cmd: cmd, gone: make(chan struct{})}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closed {
		return nil, errKeeperClosed
	}
	result := make(chan error)
	k.work <- func() { result <- cmd.Start() }
	if err := <-result; err != nil {
		return nil, err
	}
	k.procs[p] = struct{}{}
	go k.wait(p)
	if _, err := fmt.Fprintf(k.pipe, "add %d\n", cmd.Process.Pid); err != nil {
		return nil, errors.Join(fmt.Errorf("localkafka: watchdog shell has exited: %w", err), cmd.Process.Kill())
	}
	return p, nil
}

// wait reaps the process and unregisters its PID, which the OS may then reuse.
func (k *keeper) wait(p *process) {
	err := p.cmd.Wait()
	k.mu.Lock()
	delete(k.procs, p)
	if !k.closed {
		_, _ = fmt.Fprintf(k.pipe, "del %d\n", p.cmd.Process.Pid) // fails only if the watchdog has exited
	}
	k.mu.Unlock()
	p.err = err
	close(p.gone)
}

// close kills all children and waits for the watchdog to remove the directory.
func (k *keeper) close() error {
	k.mu.Lock()
	k.closed = true
	left := k.procs
	k.procs = map[*process]struct{}{}
	k.mu.Unlock()

	var errs []error
	for p := range left {
		errs = append(errs, p.kill())
	}
	close(k.work)
	<-k.stopped
	errs = append(errs, k.pipe.Close())
	if err := k.shell.Wait(); err != nil {
		errs = append(errs, fmt.Errorf("localkafka: remove the cluster's directory: %w", err))
	}
	return errors.Join(errs...)
}
