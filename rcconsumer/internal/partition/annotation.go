package partition

import "example.com/readcommitted/rcconsumer/internal/kgoopt"

// annotation is the function of the latest mark, which sets the metadata of the partition's commits.
type annotation struct {
	fn kgoopt.PreCommitFn // nil if that mark had none, and after a seek or a backward reset
	// revision counts the marks that had one. committed is its value at the selection of the latest commit.
	revision, committed uint64
}

func (a *annotation) set(fn kgoopt.PreCommitFn) {
	a.fn = fn
	if fn != nil {
		a.revision++
	}
}

// pending reports whether the mark needs a commit, even if the group has its offset.
func (a *annotation) pending() bool { return a.fn != nil && a.committed < a.revision }
