package clientcheck

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"os/exec"
	"sync"
	"time"
)

// drainTimeout limits the wait for the end of the output after a kill.
const drainTimeout = 2 * time.Second

// process is a running program, with all processes that it starts.
type process struct {
	cmd   *exec.Cmd
	mark  string     // an environment variable that only these processes have
	pipes []*os.File // the read ends of stdout and stderr

	exited  chan struct{} // closed once cmd.ProcessState is set
	drained chan struct{} // closed at the end of both streams
}

// startProcess starts a command without a shell or stdin, and copies its output.
func startProcess(argv, env []string, stdout, stderr io.Writer) (*process, error) {
	p := &process{cmd: exec.Command(argv[0], argv[1:]...), mark: "RCC_PROCESS=" + rand.Text(), exited: make(chan struct{}), drained: make(chan struct{})}
	p.cmd.Env = append(p.cmd.Environ(), append(env, p.mark)...)
	p.cmd.SysProcAttr = isolation()
	for _, stream := range []*io.Writer{&p.cmd.Stdout, &p.cmd.Stderr} {
		r, w, err := os.Pipe()
		if err != nil {
			return nil, errors.Join(err, p.closePipes())
		}
		defer w.Close() //nolint:errcheck // the program has its own copy
		p.pipes = append(p.pipes, r)
		*stream = w
	}
	if err := p.cmd.Start(); err != nil {
		return nil, errors.Join(err, p.closePipes())
	}
	var copying sync.WaitGroup
	for i, w := range []io.Writer{stdout, stderr} {
		copying.Go(func() { _, _ = io.Copy(w, p.pipes[i]) }) // fails only if kill gives up on the pipe
	}
	go func() {
		copying.Wait()
		close(p.drained)
	}()
	go func() {
		_ = p.cmd.Wait() // ProcessState has the result
		close(p.exited)
	}()
	return p, nil
}

func (p *process) closePipes() (err error) {
	for _, pipe := range p.pipes {
		err = errors.Join(err, pipe.Close())
	}
	return err
}

// interrupt sends SIGINT, and gives the program time to commit and to flush its output.
func (p *process) interrupt(ctx context.Context, grace time.Duration) {
	if !interruptGroup(p.cmd.Process) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	for _, done := range []chan struct{}{p.exited, p.drained} { // a wrapper can exit before the consumer
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}

// kill ends all processes.
func (p *process) kill() {
	killGroup(p.cmd.Process)
	killMarked(p.mark)
	<-p.exited
}

// drain waits for the rest of the output. The processes have been killed.
func (p *process) drain() {
	select {
	case <-p.drained:
	case <-time.After(drainTimeout):
	}
	_ = p.closePipes() // they are only read
	<-p.drained
}

// gate is an io.Writer that blocks until it is opened.
type gate struct {
	w      io.Writer
	opened chan struct{}
}

func (g gate) Write(data []byte) (int, error) {
	<-g.opened
	return g.w.Write(data)
}
