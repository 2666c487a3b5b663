package localkafka

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

// The watchdog must work alone on platforms without a parent death signal.
func TestWatchdogKillsRegisteredProcessesOnEOF(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a cluster's directory")
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "data"), 0o700))
	registered, unregistered := sleeper(t), sleeper(t)

	shell := exec.Command("/bin/sh", "-c", watchdogScript, "sh", dir)
	input, err := shell.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, shell.Start())
	fmt.Fprintf(input, "add %d\nadd %d\ndel %d\n", registered.Process.Pid, unregistered.Process.Pid, unregistered.Process.Pid)
	require.NoError(t, registered.Process.Signal(sigPause)) // paused processes must be killed too
	require.NoError(t, input.Close())
	require.NoError(t, shell.Wait())

	require.EqualError(t, registered.Wait(), "signal: killed")
	require.NoDirExists(t, dir)
	require.NoError(t, unregistered.Process.Signal(sigTerminate))
	require.EqualError(t, unregistered.Wait(), "signal: terminated")
}

func TestSupervisorCloseStopsProcessesAndGoroutines(t *testing.T) {
	defer goleak.VerifyNone(t)
	dir := filepath.Join(t.TempDir(), "cluster")
	require.NoError(t, os.Mkdir(dir, 0o700))
	s, err := startSupervisor(dir, ownNetwork{})
	require.NoError(t, err)
	running, err := s.start(exec.Command("sleep", "600"))
	require.NoError(t, err)
	short, err := s.start(exec.Command("true"))
	require.NoError(t, err)
	<-short.done()
	require.NoError(t, short.err)
	require.True(t, running.running())

	require.NoError(t, s.close())
	<-running.done()
	require.EqualError(t, running.err, "signal: killed")
	require.NoDirExists(t, dir)
	_, err = s.start(exec.Command("true"))
	require.ErrorIs(t, err, errClusterClosed)
}

func TestPortReservationsDoNotOverlap(t *testing.T) {
	tempCache(t)
	a, err := reservePorts(20)
	require.NoError(t, err)
	defer a.release()
	b, err := reservePorts(20)
	require.NoError(t, err)
	defer b.release()
	for _, port := range b.ports {
		require.NotContains(t, a.ports, port)
		require.Less(t, port, lastPort)
		require.GreaterOrEqual(t, port, firstPort)
	}
}

func TestReservedPortIsFreeWhileProcessesStart(t *testing.T) {
	tempCache(t)
	var starting sync.WaitGroup
	t.Cleanup(starting.Wait)
	starting.Go(func() {
		for t.Context().Err() == nil {
			assert.NoError(t, exec.Command("true").Run())
		}
	})
	for range 300 {
		port, release, err := ReservePort()
		require.NoError(t, err)
		listener, err := net.Listen("tcp", loopback(port))
		require.NoError(t, err)
		require.False(t, isFree(port))
		require.NoError(t, listener.Close())
		release()
	}
}

func sleeper(t *testing.T) *exec.Cmd {
	t.Helper()
	cmd := exec.Command("sleep", "600")
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	return cmd
}
