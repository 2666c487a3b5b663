//go:build unix

package systemtest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/testnet"
)

// recoveryLimit exceeds the transaction timeouts, which may block the input.
const recoveryLimit = 2 * time.Minute

// copierProcess controls a copierApp in a child process.
type copierProcess struct {
	copierConfig
	x       *chaos
	cmd     *exec.Cmd
	stdin   io.WriteCloser
	log     logTail
	exited  chan struct{}
	reports map[string]txnReport // by name; complete once exited is closed

	mu      sync.Mutex
	current copierState
}

type copierState struct {
	partitions, commits int
	held                bool
	scripted            txnReport         // zero until the last script has ended
	delayed             []testnet.Request // by the last script
}

func (x *chaos) startCopier(config copierConfig) *copierProcess {
	c := &copierProcess{copierConfig: config, x: x, exited: make(chan struct{}), reports: map[string]txnReport{}}
	c.cmd = exec.CommandContext(x.t.Context(), os.Args[0])
	c.cmd.Env = append(os.Environ(), copierEnv+"="+string(must(json.Marshal(config))), "GORACE=halt_on_error=1 atexit_sleep_ms=0")
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // if the test dies, a paused copier gets SIGHUP
	c.stdin = must(c.cmd.StdinPipe())
	c.cmd.Stderr = &c.log
	events := json.NewDecoder(must(c.cmd.StdoutPipe()))
	require.NoError(x.t, c.cmd.Start())
	go c.watch(events)
	x.t.Cleanup(func() { <-c.exited })
	return c
}

func (c *copierProcess) watch(events *json.Decoder) {
	defer close(c.exited)
	for e := (copierEvent{}); events.Decode(&e) == nil; e = (copierEvent{}) {
		c.record(e)
	}
	if err := c.cmd.Wait(); c.cmd.ProcessState.ExitCode() > 0 {
		c.x.errorf("copier %d: %v\n%s", c.Process, err, c.log.recentLog())
	}
}

func (c *copierProcess) record(e copierEvent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case e.Partitions != nil:
		c.current.partitions = *e.Partitions
	case e.Held:
		c.current.held = true
	case e.Delayed != nil:
		c.current.delayed = append(c.current.delayed, *e.Delayed)
	case e.Producing != nil: // stays unknown if the copier is killed
		e.Producing.Unknown = true
		c.reports[e.Producing.Name] = *e.Producing
	default:
		c.reports[e.Ended.Name] = *e.Ended
		if e.Ended.Committed {
			c.current.commits++
		}
		if e.Ended.Scripted {
			c.current.scripted = *e.Ended
		}
		if e.Ended.Err != "" {
			c.x.t.Logf("transaction %s, %s: %q", e.Ended.Name, c.x.faultContext(), e.Ended.Err)
		}
	}
}

func (c *copierProcess) state() copierState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current
}

func (c *copierProcess) waitFor(desc string, condition func(copierState) bool) (s copierState) {
	c.x.waitFor(fmt.Sprintf("copier %d to %s", c.Process, desc), recoveryLimit, func(context.Context) (string, bool) {
		s = c.state()
		return fmt.Sprintf("%+v\n%s", s, c.log.recentLog()), condition(s)
	})
	return s
}

// waitForCommit waits for a commit with the given number of assigned partitions.
func (c *copierProcess) waitForCommit(partitions int) {
	before := c.waitFor(fmt.Sprintf("own %d partitions", partitions), func(s copierState) bool { return s.partitions == partitions })
	c.waitFor("commit", func(s copierState) bool { return s.commits > before.commits })
}

// begin runs a script until it is held or has ended, and reports which.
func (c *copierProcess) begin(script txnScript) (held bool) {
	c.mu.Lock()
	c.current.held = false
	c.current.scripted = txnReport{}
	c.current.delayed = nil
	c.mu.Unlock()
	require.NoError(c.x.t, json.NewEncoder(c.stdin).Encode(script))
	return c.waitFor("run its script", func(s copierState) bool { return s.held || s.scripted.Scripted }).held
}

func (c *copierProcess) release() {
	if c.state().held {
		require.NoError(c.x.t, json.NewEncoder(c.stdin).Encode(txnScript{Release: true}))
	}
}

func (c *copierProcess) result() txnReport {
	return c.waitFor("end its transaction", func(s copierState) bool { return s.scripted.Scripted }).scripted
}

func (c *copierProcess) signal(s syscall.Signal) { require.NoError(c.x.t, c.cmd.Process.Signal(s)) }

// stop lets the copier end its transaction and close its session.
func (c *copierProcess) stop() {
	_ = c.stdin.Close() // already closed if it has exited
	<-c.exited
}
