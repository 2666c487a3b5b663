//go:build linux

package rcpostgres

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

type toPartitionZero struct{}

func (toPartitionZero) OnFetchRecordUnbuffered(r *kgo.Record, _ bool) { r.Partition = 0 }

func TestRealHookThatChangesThePartitionMovesNoOtherRow(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	b.payPlain(0, 5)
	b.payPlain(1, 5)
	r := b.runGroup(t, service{settings: []string{withPgx}, apply: applyPayments}, b.topic, kgo.WithHooks(toPartitionZero{}))
	require.NoError(t, r.result())
	b.awaitRows()
}
