package consume

import (
	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// failures holds the error of each topic or partition that a bounded read has left out.
//
// Other reads end at their first failure. One without an end has no later chance to exit
// with an error, and a group member would keep a partition that it does not read.
type failures struct {
	cli.Failures
	warned int // the first errors, which warn has seen
}

// warn prints the errors that are new, up to a limit.
func (f *failures) warn(a *cli.App) {
	for ; f.warned < min(len(f.Failures), maxSummaryLines); f.warned++ {
		a.Warnf("warning: reading only the other partitions: %s", cli.OneLine(f.Failures[f.warned].Error()))
	}
}
