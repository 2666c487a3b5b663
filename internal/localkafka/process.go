package localkafka

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
)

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

// kill sends SIGKILL and waits until the process is reaped.
func (p *process) kill() error {
	err := p.signal(os.Kill)
	<-p.done()
	return err
}
