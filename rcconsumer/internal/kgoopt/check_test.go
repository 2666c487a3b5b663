package kgoopt

import (
	"context"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
)

func TestThisReleaseOfKgoHasTheKnownForms(t *testing.T) { require.NoError(t, CheckForms()) }

func TestOtherFormsAreErrors(t *testing.T) {
	// overridden stands for a release of kgo that reports the value of opt, whatever was set.
	overridden := func(opt kgo.Opt) error {
		return checkOptions(func(read func(*kgo.Client), opts ...kgo.Opt) error { return Inspect(read, append(opts, opt)...) })
	}
	type otherKey struct{}
	for want, err := range map[string]error{
		"isolation level 1 as 0": overridden(kgo.FetchIsolationLevel(kgo.ReadUncommitted())),
		"isolation level 0 as 1": overridden(kgo.FetchIsolationLevel(kgo.ReadCommitted())),
		"ConsumeResetOffset":     overridden(kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())),
		"a hook":                 overridden(kgo.WithHooks(filteredHook{})),
		"max fetch bytes":        overridden(kgo.FetchMaxBytes(-1)),
		"ByTime:true": checkOffsets(func(o kgo.Offset) Offset { // as v1.22.6 broke the parser for v1.22.5
			parsed := ParseOffset(o)
			parsed.ByTime = o == o.AfterMilli(parsed.At)
			return parsed
		}),
		"unknown kind -996": Offset{At: -996}.CheckKind(),
		"PreCommitFnContext": checkPreCommits(func(ctx context.Context, fn PreCommitFn) context.Context {
			return context.WithValue(ctx, otherKey{}, fn)
		}, kgo.PreTxnCommitFnContext),
		"PreTxnCommitFnContext": checkPreCommits(kgo.PreCommitFnContext, func(ctx context.Context, fn PreTxnCommitFn) context.Context {
			return context.WithValue(ctx, preTxnCommitKey, []PreTxnCommitFn{fn})
		}),
	} {
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, kgovalue.TestedVersion)
	}
}

// It changes a package variable, so it must not run in parallel.
func TestMissingContextKeyNamesGo(t *testing.T) {
	defer func(key *string) { preCommitKey = key }(preCommitKey)
	preCommitKey = keyOf(context.Background())
	require.ErrorContains(t, checkPreCommits(kgo.PreCommitFnContext, kgo.PreTxnCommitFnContext), runtime.Version())
}
