package recordfmt

import (
	"encoding/json"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"

	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/internal/testkit/testseed"
)

func TestJSONLine(t *testing.T) {
	const place = `{"topic":"orders","partition":3,"offset":17,"timestamp":"2026-01-02T02:04:05.678Z",`
	const rest = `"producer_id":4021,"producer_epoch":2,"leader_epoch":5,"transactional":`
	noTime := clitest.Record(nil, nil)
	noTime.Timestamp = time.UnixMilli(-1)
	for _, tt := range []struct {
		name   string
		record *kgo.Record
		want   string
	}{
		{"text", clitest.Record([]byte("k"), []byte(`say "hi"`)), place + `"key":"k","value":"say \"hi\"","headers":[],` + rest + "false}\n"},
		{"null is not empty", clitest.Record(nil, []byte{}), place + `"key":null,"value":"","headers":[],` + rest + "false}\n"},
		{"bytes", clitest.Record([]byte{0xff}, []byte{0xc3, 0x28}), place + `"key":"/w==","key_encoding":"base64","value":"wyg=","value_encoding":"base64","headers":[],` + rest + "false}\n"},
		{
			"headers", clitest.Record(nil, nil, kgo.RecordHeader{Key: "a", Value: nil}, kgo.RecordHeader{Key: "a", Value: []byte{0x80}}),
			place + `"key":null,"value":null,"headers":[{"key":"a","value":null},{"key":"a","value":"gA==","value_encoding":"base64"}],` + rest + "false}\n",
		},
		{"terminal controls", clitest.Record([]byte("\x1b[2J"), []byte("\u009b\u202e\U000e0041")), place + `"key":"\u001b[2J","value":"\u009b\u202e\udb40\udc41","headers":[],` + rest + "false}\n"},
		{"abort marker", clitest.Marker([]byte{0, 0, 0, 0}), place + `"key":"AAAAAA==","key_encoding":"base64","value":"AAAAAAAB","value_encoding":"base64","headers":[],` + rest + `true,"control":"abort"}` + "\n"},
		{"commit marker", clitest.Marker([]byte{0, 0, 0, 1}), place + `"key":"AAAAAQ==","key_encoding":"base64","value":"AAAAAAAB","value_encoding":"base64","headers":[],` + rest + `true,"control":"commit"}` + "\n"},
		{"no timestamp", noTime, `{"topic":"orders","partition":3,"offset":17,"timestamp":null,"key":null,"value":null,"headers":[],` + rest + "false}\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			require.Equal(t, tt.want, string(JSON()(nil, nil, tt.record)))
		})
	}
}

func TestControlType(t *testing.T) {
	for want, key := range map[string][]byte{
		"abort": {0, 0, 0, 0}, "commit": {0, 0, 0, 1}, "2": {0, 0, 0, 2}, "-1": {0, 0, 0xff, 0xff}, "unreadable": {0, 0},
	} {
		require.Equal(t, want, controlType(key))
	}
}

// For any record, the JSON output round-trips, and both the JSON and the text
// output are a single printable line.
func TestRecordLinesAreSafe(t *testing.T) {
	text := Text(false)
	testseed.Rapid(t)
	rapid.Check(t, func(t *rapid.T) {
		value := rapid.SliceOf(rapid.Byte()).Draw(t, "value")
		key := rapid.String().Draw(t, "key")
		record := clitest.Record([]byte(key), value, kgo.RecordHeader{Key: rapid.String().Draw(t, "header"), Value: value})
		line := JSON()(nil, nil, record)
		var got struct {
			Key, Value string
			Encoding   string `json:"value_encoding"`
			Headers    []struct{ Key string }
		}
		require.NoError(t, json.Unmarshal(line, &got))
		require.Equal(t, key, got.Key)
		require.Equal(t, record.Headers[0].Key, got.Headers[0].Key)
		require.Equal(t, !utf8.Valid(value), got.Encoding == "base64")
		if got.Encoding == "" {
			require.Equal(t, string(value), got.Value)
		}
		for _, line := range [][]byte{line, text(nil, nil, record)} {
			last := len(line) - 1
			require.Equal(t, byte('\n'), line[last])
			require.Equal(t, string(line[:last]), string(escape.AppendPrintable(nil, line[:last], "\t")))
		}
	})
}

func TestTextLine(t *testing.T) {
	for _, tt := range []struct {
		name   string
		color  bool
		record *kgo.Record
		want   string
	}{
		{"plain", false, clitest.Record([]byte("k"), []byte("a\tb\n")), "orders/3@17\t2026-01-02T02:04:05.678Z\tk\ta\\tb\\n\n"},
		{"null", false, clitest.Record(nil, []byte{}), "orders/3@17\t2026-01-02T02:04:05.678Z\tnull\t\n"},
		{"headers", false, clitest.Record(nil, nil, kgo.RecordHeader{Key: "h", Value: []byte("1")}), "orders/3@17\t2026-01-02T02:04:05.678Z\tnull\tnull\th=1\n"},
		{"marker", false, clitest.Marker([]byte{0, 0, 0, 1}), "orders/3@17\t2026-01-02T02:04:05.678Z\tcommit marker of producer 4021 epoch 2\n"},
		{"colour", true, clitest.Marker([]byte{0, 0, 0, 0}), "\x1b[2morders/3@17\t2026-01-02T02:04:05.678Z\t\x1b[0m\x1b[31mabort marker of producer 4021 epoch 2\x1b[0m\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			require.Equal(t, tt.want, string(Text(tt.color)(nil, nil, tt.record)))
		})
	}
}

func TestFormatEscapesOnlyForTerminals(t *testing.T) {
	partition := &kgo.FetchPartition{LastStableOffset: 20, HighWatermark: 30}
	record := clitest.Record([]byte("k"), []byte("\x1b[2J\r\n"))
	for terminal, want := range map[bool]string{
		false: "17 20 30\t\x1b[2J\r\n\n",
		true:  "17 20 30\t\\x1b[2J\\r\n\n",
	} {
		format, err := formatAppender(`%o %| %]\t%v\n`, terminal)
		require.NoError(t, err)
		require.Equal(t, want, string(format(nil, partition, record)))
	}
}
