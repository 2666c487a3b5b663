package check

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/bubble"
)

func TestAuditProgressWithoutATerminal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		logOfAnHour := func(quiet bool) string {
			var stderr strings.Builder
			p := &auditProgress{app: cli.NewApp(nil, nil, &stderr), total: 400}
			p.app.Quiet = quiet
			stop := p.start(t.Context(), true)
			for range 100 {
				p.add(1)
				p.stall(audit.Window{}, io.EOF)
			}
			time.Sleep(time.Hour) // virtual time
			stop()
			return stderr.String()
		}
		log := logOfAnHour(false)
		require.Equal(t, 16, strings.Count(log, "progress: 25% of 400 offsets\n"))
		require.Equal(t, maxStallLines, strings.Count(log, "retrying"))
		require.Empty(t, logOfAnHour(true))
	})
}
