package escape

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrintableEscapesControlCharacters(t *testing.T) {
	for name, tt := range map[string]struct{ in, want string }{
		"plain":          {"order 7: ü 日本", "order 7: ü 日本"},
		"escape":         {"\x1b[31mred", `\x1b[31mred`},
		"bell and del":   {"\a\x7f", `\x07\x7f`},
		"line endings":   {"a\r\nb\tc", `a\r\nb\tc`},
		"C1 control":     {"\u009b2J", `\u009b2J`},
		"bidi override":  {"\u202eabc", `\u202eabc`},
		"not UTF-8":      {"\xff\xc2", `\xff\xc2`},
		"tag character":  {"\U000e0041", `\U000e0041`},
		"real U+FFFD":    {"\ufffd", "\ufffd"},
		"backslash kept": {`a\b`, `a\b`},
	} {
		t.Run(name, func(t *testing.T) { require.Equal(t, tt.want, Printable(tt.in)) })
	}
	require.Equal(t, "a\nb\\x1b", string(AppendPrintable(nil, []byte("a\nb\x1b"), "\n")))
}
