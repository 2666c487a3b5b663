package escape

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExcerpt(t *testing.T) {
	for text, want := range map[string]string{"": "", "abcdef": "abcdef", "abcdefg": "abc...efg", "ääää": "ä...ä"} {
		require.Equal(t, want, Excerpt(text, 6))
	}
}
