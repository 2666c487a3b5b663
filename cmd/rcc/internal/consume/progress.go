package consume

import (
	"time"

	"github.com/schollz/progressbar/v3"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// progressBar shows the progress of a bounded read.
type progressBar struct{ *progressbar.ProgressBar }

// newProgressBar returns a progress bar. It returns nil if -q is set, the read
// is unbounded or empty, stderr is not a terminal, or records are printed to a
// terminal.
func newProgressBar(a *cli.App, partitions []*partitionState) *progressBar {
	if a.Quiet || !cli.IsTerminal(a.Stderr) || cli.IsTerminal(a.Stdout) {
		return nil
	}
	var total int64
	for _, p := range partitions {
		if p.until == noEnd {
			return nil
		}
		total += max(0, p.until-p.from)
	}
	if total == 0 {
		return nil
	}
	return &progressBar{progressbar.NewOptions64(total,
		progressbar.OptionSetWriter(a.Stderr),
		progressbar.OptionSetDescription("offsets"),
		progressbar.OptionShowCount(),
		progressbar.OptionShowIts(),
		progressbar.OptionSetItsString("offsets"),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionSetRenderBlankState(true),
		progressbar.OptionClearOnFinish(),
		progressbar.OptionEnableColorCodes(false),
		progressbar.OptionFullWidth(),
	)}
}

func (b *progressBar) set(offsets int64) { _ = b.Set64(offsets) } // drawing errors are harmless

// close erases the bar. Call it before printing the summary.
func (b *progressBar) close() { _ = b.Clear() }
