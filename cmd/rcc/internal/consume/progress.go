package consume

import (
	"time"

	"github.com/schollz/progressbar/v3"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// progressBar draws how much of a bounded read is behind.
type progressBar struct{ *progressbar.ProgressBar }

// newProgressBar returns a bar for the partitions, or nil if there is nothing honest to
// draw: a read without end, no terminal to draw on, or records that scroll
// through the same terminal.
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

func (b *progressBar) set(offsets int64) { _ = b.Set64(offsets) } // a bar that cannot be drawn is no error

// close takes the bar off the terminal, before other words are written.
func (b *progressBar) close() { _ = b.Clear() }
