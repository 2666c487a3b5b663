package outbox

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestOutputsSurvivePacking(t *testing.T) {
	now := time.UnixMilli(5)
	headers := []kgo.RecordHeader{{Key: "", Value: nil}, {Key: "k", Value: []byte{}}, {Key: "k", Value: []byte("v")}}
	want := []kgo.Record{
		{Topic: "t", Partition: -1, Timestamp: time.UnixMilli(0), Key: []byte{}, Value: make([]byte, 1<<21), Headers: headers},
		{Timestamp: time.UnixMilli(1_800_000_000_000), Partition: 300, Key: []byte("key"), Context: t.Context()},
		{},
	}
	o := Pack([]*kgo.Record{&want[0], &want[1], &want[2]}, nil)
	want[2].Timestamp = now
	require.Equal(t, want, o.Unpack(nil, now))
	_, trimmed := o.TrimLetter(false)
	require.False(t, trimmed, "it is no dead letter")

	letter := PackDeadLetter(&kgo.Record{Headers: slices.Repeat(headers, 3)})
	var kept []int
	for trimmed = true; trimmed; _, trimmed = letter.TrimLetter(false) {
		kept = append(kept, len(letter.Unpack(nil, now)[0].Headers))
	}
	require.Equal(t, []int{9, 6, 3}, kept)
}
