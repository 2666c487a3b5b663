package clientcheck

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// withChildren wraps a command in a shell with two children that ignore SIGINT, one of them in its
// own session. They append their process IDs to a file.
func withChildren(file string, command []string) []string {
	const script = `child='trap "" INT; echo $$ >>"$0"; exec sleep 600'; sh -c "$child" "$0" & setsid sh -c "$child" "$0" & ` +
		`until [ "$(wc -l <"$0")" -ge 2 ]; do sleep 0.01; done; exec "$@"`
	return append([]string{"sh", "-c", script, file}, command...)
}

func childrenIn(file string) []string {
	pids, _ := os.ReadFile(file) // the children may not have started
	return strings.Fields(string(pids))
}

func requireEnded(t *testing.T, pids []string) {
	t.Helper()
	require.Len(t, pids, 2)
	kafkatest.Wait(t, "the end of the children", func(context.Context) (string, bool) {
		for _, pid := range pids {
			if stat, err := os.ReadFile("/proc/" + pid + "/stat"); err == nil && !strings.Contains(string(stat), ") Z ") {
				return string(stat), false
			}
		}
		return "", true
	})
}

func TestNoChildSurvivesACase(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "pids")
	r := check(t, withChildren(file, command()), testSlow, "plain")
	require.Zero(t, r.ExitCode, text(r))
	requireEnded(t, childrenIn(file))
}

func TestNoChildSurvivesAnInterrupt(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "pids")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	reports := make(chan *conformance.Report)
	go func() {
		report, _, _ := Run(ctx, Config{Command: withChildren(file, []string{"sleep", "600"}), Cases: clientcase.All(), Parallel: 1, Slow: 10})
		reports <- report
	}()
	kafkatest.Wait(t, "the children", func(context.Context) (string, bool) { return "", len(childrenIn(file)) == 2 })
	cancel()
	require.Equal(t, conformance.CauseInterrupted, (<-reports).Results[0].Cause)
	requireEnded(t, childrenIn(file))
}
