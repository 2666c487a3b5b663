package partition

import "example.com/readcommitted/rcconsumer/internal/kgoopt"

// annotation is the pre-commit function of the latest marked record, from kgo.PreCommitFnContext. It runs just before each
// commit of the partition, and sets that commit's metadata.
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
