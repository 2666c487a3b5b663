package textfile

import (
	"encoding/binary"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"
)

func encode(order binary.AppendByteOrder, text string) []byte {
	var data []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		data = order.AppendUint16(data, unit)
	}
	return data
}

func TestDecode(t *testing.T) {
	const saved, want = "名=pä🔑\r\nsecond\rthird\n", "名=pä🔑\nsecond\nthird\n"
	for name, data := range map[string][]byte{
		"UTF-8":             []byte(saved),
		"UTF-8 with BOM":    []byte("\uFEFF" + saved),
		"UTF-16LE with BOM": encode(binary.LittleEndian, "\uFEFF"+saved),
		"UTF-16BE with BOM": encode(binary.BigEndian, "\uFEFF"+saved),
	} {
		text, err := Decode(data)
		require.NoError(t, err, name)
		require.Equal(t, want, text, name)
	}
	for _, unchanged := range []string{"", "a", "caf\xe9", "\uFFFD"} {
		text, err := Decode([]byte(unchanged))
		require.NoError(t, err)
		require.Equal(t, unchanged, text)
	}
}

func TestDecodeRejectsOtherData(t *testing.T) {
	for data, want := range map[string]error{
		"key=a\x00value":                errNUL,
		"\xff\xfe\x00\x00a\x00\x00\x00": errNUL, // UTF-32
		"a\x00=\x00b\x00":               errNUL, // UTF-16LE without a byte order mark
		"\x00a\x00=\x00b":               errNUL,
		"\xff\xfea":                     errUTF16,
		"\xfe\xff\x00a\xd8\x3d":         errUTF16, // cut within a surrogate pair
		"\xfe\xff\xdc\x00\x00a":         errUTF16,
		"\xff\xfea\x00b":                errUTF16,
		"\xff\xfe\x00\xd8a\x00":         errUTF16, // unpaired surrogate
	} {
		_, err := Decode([]byte(data))
		require.ErrorIs(t, err, want, "%q", data)
	}
}
