package bench

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/usage"
)

func buildRcc(b *testing.B) string {
	rcc := filepath.Join(b.TempDir(), "rcc")
	output, err := exec.CommandContext(b.Context(), "go", "-C", "..", "build", "-o", rcc, "./cmd/rcc").CombinedOutput()
	require.NoError(b, err, "%s", output)
	return rcc
}

type measuredRun struct {
	output  string
	peakKiB int64 // resident
	cpu     time.Duration
}

// runMeasured runs a command. It samples the memory of the running process, because a
// child's rusage includes the parent's peak.
func runMeasured(b *testing.B, name string, args ...string) measuredRun {
	var peakKiB int64
	var text strings.Builder
	cmd := exec.CommandContext(b.Context(), name, args...)
	cmd.Stdout = &text
	cmd.Stderr = &text
	require.NoError(b, cmd.Start())
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // callers check the output
		close(exited)
	}()
	for {
		select {
		case <-exited:
			return measuredRun{text.String(), peakKiB, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()}
		case <-time.After(2 * time.Millisecond):
			peakKiB = max(peakKiB, usage.PeakKiB(cmd.Process.Pid))
		}
	}
}
