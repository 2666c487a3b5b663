package consume

import "example.com/readcommitted/cmd/rcc/internal/cli"

// newProgressBar returns nil if the size of the read is unknown, or records are printed to a
// terminal.
func newProgressBar(a *cli.App, partitions []*partitionState) *cli.ProgressBar {
	if cli.IsTerminal(a.Stdout) {
		return nil
	}
	var total int64
	for _, p := range partitions {
		if p.until == noEnd || p.awaitsEnd {
			return nil
		}
		total += p.size
	}
	return a.NewProgressBar(total, "offsets")
}
