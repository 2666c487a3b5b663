package clientconf

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseFile(t *testing.T) {
	for _, tt := range []struct {
		name, text string
		want       []setting // the test fills in the file name
	}{
		{"nothing", "", nil},
		{"comments and blank lines", "# a=b\n  ! c=d\n\n \t\n#", nil},
		{"equals", "client.id=me", []setting{{key: "client.id", value: "me", line: 1}}},
		{"surrounding whitespace", "  client.id =\t me and you  ", []setting{{key: "client.id", value: "me and you", line: 1}}},
		{"colon", "client.id: me", []setting{{key: "client.id", value: "me", line: 1}}},
		{"space separator", "client.id me", []setting{{key: "client.id", value: "me", line: 1}}},
		{"second separator belongs to the value", "sasl.password==a:b=", []setting{{key: "sasl.password", value: "=a:b=", line: 1}}},
		{"empty value", "client.id=\nclient.rack = ", []setting{{key: "client.id", line: 1}, {key: "client.rack", line: 2}}},
		{"comment characters in a value", "sasl.password=a#b!c # d", []setting{{key: "sasl.password", value: "a#b!c # d", line: 1}}},
		{
			"continuation", "a=1, \\\n   2,\\\n\t3\nb=4",
			[]setting{{key: "a", value: "1, 2,3", line: 1}, {key: "b", value: "4", line: 4}},
		},
		{"comment character in a continuation", "a=1\\\n#2", []setting{{key: "a", value: "1#2", line: 1}}},
		{"escaped trailing backslash", "a=1\\\\\nb=2", []setting{{key: "a", value: `1\`, line: 1}, {key: "b", value: "2", line: 2}}},
		{"escapes", `a=\t\n\r\f\\\=\:\#\!\"\'`, []setting{{key: "a", value: "\t\n\r\f\\=:#!\"'", line: 1}}},
		{"escapes in a key", `a\=b\:c\ d=e`, []setting{{key: "a=b:c d", value: "e", line: 1}}},
		{"unicode", `a=\u00e4\u20AC`, []setting{{key: "a", value: "ä€", line: 1}}},
		{"surrogate pair", `a=\uD83D\uDE00.`, []setting{{key: "a", value: "😀.", line: 1}}},
		{"unpaired surrogate", `a=\uD83D.`, []setting{{key: "a", value: "\uFFFD.", line: 1}}},
		{"other backslashes are kept", `a=C:\certs\ca.pem\d`, []setting{{key: "a", value: `C:\certs\ca.pem\d`, line: 1}}},
		{"escaped spaces", `a=\ b\ `, []setting{{key: "a", value: " b ", line: 1}}},
		{"utf-8", "a=pässwörd", []setting{{key: "a", value: "pässwörd", line: 1}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var r problemList
			got := parseFile("f", 0, tt.text, dialectMixed, &r)
			for i := range tt.want {
				tt.want[i].file = "f"
				tt.want[i].ambiguity = got[i].ambiguity
			}
			require.NoError(t, r.err())
			require.Equal(t, tt.want, got)
		})
	}
}

func TestMalformedLines(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"no separator", "hunter2", "f:1: no value, want key=value"},
		{"known key without separator", "\nsasl.password", "f:2: sasl.password: no value, want key=value"},
		{"unknown key without separator", "hunter.two", "f:1: no value, want key=value"},
		{"no key", "=hunter2", "f:1: no key, want key=value"},
		{"bad escape", `sasl.password=hunter2\u12`, `f:1: sasl.password: \u needs four hexadecimal digits`},
		{"bad escape in the key", `a\uhunt=2`, `f:1: \u needs four hexadecimal digits`},
		{"backslash at end of file", "a=1\nsasl.password=hunter2\\", `f:2: line continuation at end of file; write \\ for a literal backslash`},
		{
			"multiple errors", "hunter2\na=b\n=hunter2\nhunter2",
			"f:1: no value, want key=value\nf:3: no key, want key=value\nf:4: no value, want key=value",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var r problemList
			parseFile("f", 0, tt.text, dialectMixed, &r)
			require.EqualError(t, r.err(), tt.want)
		})
	}
}

func TestParseArgument(t *testing.T) {
	var r problemList
	s, ok := parseArgument(` sasl.password =a\tb=c `, 0, &r)
	require.True(t, ok)
	require.Equal(t, "sasl.password", s.key)
	require.Equal(t, `a\tb=c `, s.value, "argument values are literal")

	for _, argument := range []string{"hunter2", "=hunter2", ""} {
		_, ok := parseArgument(argument, 0, &r)
		require.False(t, ok)
	}
	require.EqualError(t, r.err(), "-X: no value, want key=value\n-X: no key, want key=value\n-X: no value, want key=value")
}
