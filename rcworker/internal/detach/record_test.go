package detach

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestPoolsAreFoundOnlyByASingleContextKey(t *testing.T) {
	require.True(t, FindsPools())
	require.Nil(t, onlyKeyOf(func(*kgo.Record) {}), "a kgo that keeps the pools in the record")
	require.Nil(t, onlyKeyOf(func(r *kgo.Record) {
		r.Context.Value("records")
		r.Context.Value("buffers")
	}))
}
