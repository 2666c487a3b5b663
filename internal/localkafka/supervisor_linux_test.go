package localkafka

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPauseReturnsOnceTheProcessHasStopped(t *testing.T) {
	s, err := startSupervisor(t.TempDir(), ownNetwork{})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.close()) }()
	p, err := s.start(exec.Command("sleep", "600"))
	require.NoError(t, err)
	for range 1000 {
		require.NoError(t, p.pause())
		require.NoError(t, p.pause(), "a second pause")
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
		require.NoError(t, err)
		require.Contains(t, string(status), "T (stopped)")
		require.NoError(t, p.signal(sigContinue))
	}
	require.NoError(t, p.kill())
	require.NoError(t, p.pause(), "after the exit")
}
