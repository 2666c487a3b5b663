package detach

import (
	"strings"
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

func TestRestoredHeaders(t *testing.T) {
	record := func(headers string) *kgo.Record {
		r := new(kgo.Record)
		for header := range strings.FieldsSeq(headers) {
			key, value, _ := strings.Cut(header, "=")
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: key, Value: []byte(value)})
		}
		return r
	}
	const polled, saved = 3, "a=1 b=1 b=2 count=1" // an earlier call has added the last
	for used, want := range map[string]string{
		saved:                 saved,
		"":                    "a=1 b=1 b=2",
		"count=2":             "a=1 b=1 b=2 count=2",
		"new=1 b=2 b=1 a=1":   "a=1 b=1 b=2 new=1",
		"a=2 a=1 b=1 b=2 b=2": "a=1 b=1 b=2 a=2 b=2",
		"a=2 b=1 b=2 new=1":   saved,
		"a=1 b=1 b=1 new=1":   saved,
	} {
		require.Equal(t, record(want).Headers, Restore(record(saved), record(used), polled).Headers, used)
	}
}
