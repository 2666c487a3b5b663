package recordfmt

import (
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/internal/testkit/testseed"
)

func TestChoose(t *testing.T) {
	record := clitest.Record([]byte("k"), []byte("v"), kgo.RecordHeader{Key: "h", Value: []byte("1")})
	for _, tt := range []struct {
		layout  string
		commits bool
		want    string // empty for a usage error
		stderr  string // pattern
	}{
		{"json", true, string(JSON()(nil, nil, record)), "^$"},
		{"JSON", false, string(JSON()(nil, nil, record)), "^$"},
		{`json\n`, true, string(JSON()(nil, nil, record)), "^$"},
		{`yaml\n`, true, "", "no % verb"},
		{`seen\n`, false, "seen\n", "warning: .* no % verb"},
		{"text", true, string(Text(false)(nil, nil, record)), "^$"},
		{"%k:%s %s{hex} %%s", true, "k:v 76 %s", "^$"},
		{"%V{encoded} %s{hex}", true, "2 76", "^$"},
		{"%d{strftime[%T %S]} %h{%k=%v} %%T", true, "02:04:05 05 h=1 %T", "^$"},
		{"%T", true, "6", "%T is the length of the topic name.* use %d"},
		{"%T{ascii} %K", true, "6 1", "^$"},
		{"%K %s", true, "1 v", "%K is 0 for a null key"},
		{"%s %S", false, "", "use %V for"},
		{"%R", false, "", `use %V\{big32\}`},
		{"%h %s", false, "", `use %h\{%k=%v,\}`},
		{"%s %Z", false, "", `--format "%s %Z": unknown escape`},
		{"yaml", false, "", "no % verb"},
		{`x\n`, false, "x\n", "warning: .* no % verb"},
		{`100%%`, true, "100%", "warning: .* no % verb"}, // counts records while it advances a group
		{`$v\n`, true, "", "no % verb"},
	} {
		var stderr strings.Builder
		a := cli.NewApp(nil, nil, &stderr)
		a.Quiet = true
		format, err := Choose(a, tt.layout, tt.commits)
		if tt.want == "" {
			require.Equal(t, cli.ExitUsage, a.Exit(t.Context(), err), tt.layout)
		} else {
			require.NoError(t, err, tt.layout)
			require.Equal(t, tt.want, string(format(nil, nil, record)), tt.layout)
		}
		require.Regexp(t, tt.stderr, stderr.String(), tt.layout)
	}
}

func TestValidLayoutIsNotTranslated(t *testing.T) {
	pieces := []string{"%", "%%", "s", "S", "h", "v", "T", "{", "}", "%d{strftime[", "]}", "%h{", "%V{encoded}", `\`, "n", "é"}
	testseed.Rapid(t)
	rapid.Check(t, func(t *rapid.T) {
		layout := strings.Join(rapid.SliceOfN(rapid.SampledFrom(pieces), 0, 8).Draw(t, "pieces"), "")
		translated, _, err := translate(layout)
		if _, invalid := kgo.NewRecordFormatter(layout); invalid == nil {
			require.NoError(t, err)
			require.Equal(t, layout, translated)
		}
	})
}

func TestHelpNamesEachJSONKey(t *testing.T) {
	binary := []byte{0x80}
	var line map[string]json.RawMessage
	for _, r := range []*kgo.Record{clitest.Record(binary, binary), clitest.Marker([]byte{0, 0, 0, 1})} {
		require.NoError(t, json.Unmarshal(JSON()(nil, nil, r), &line))
	}
	require.Contains(t, line, "value_encoding")
	for key := range line {
		require.Regexp(t, `\b`+key+`\b`, Help)
	}
}

func TestHelpHasFormatsForBinaryValues(t *testing.T) {
	count := clitest.Record(nil, []byte{0, 0, 0, 0, 0, 0, 0, 128})
	for layout, want := range map[string]string{`%v{hex}\n`: "0000000000000080\n", `%v{base64}\n`: "AAAAAAAAAIA=\n", `%v{unpack[>q]}\n`: "128\n"} {
		require.Contains(t, Help, layout)
		format, err := Choose(cli.NewApp(nil, nil, io.Discard), layout, false)
		require.NoError(t, err)
		require.Equal(t, want, string(format(nil, nil, count)))
	}
}
