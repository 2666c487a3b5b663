package topicname

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyOneCopyIsTheSame(t *testing.T) {
	for _, name := range []string{"t", "orders"} {
		old, recreated := New(name), New(name)
		kept := old
		require.Equal(t, old, recreated)
		require.True(t, Same(old, kept))
		require.False(t, Same(old, recreated))
		require.False(t, Same(old, old[:len(old)-1]))
	}
}
