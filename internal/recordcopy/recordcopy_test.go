package recordcopy

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestCopiesKeepTombstonesAndShareNoBytes(t *testing.T) {
	polled := func() []*kgo.Record {
		return []*kgo.Record{
			{Value: []byte{}},
			{Key: []byte("key"), Value: []byte("value"), Headers: []kgo.RecordHeader{{Key: "null"}, {Key: "id", Value: []byte("7")}}},
			{Key: []byte("tombstone")},
		}
	}
	originals := polled()
	together := OfAll(originals)
	var apart []*kgo.Record
	for _, r := range originals {
		apart = append(apart, Of(r))
	}
	clear(originals[1].Key)
	clear(originals[1].Value)
	clear(originals[1].Headers[1].Value)
	clear(originals[1].Headers)

	for _, copies := range [][]*kgo.Record{together, apart} {
		for _, c := range copies {
			_ = append(c.Key, '!')
			_ = append(c.Value, '!')
		}
		require.Equal(t, polled(), copies)
	}
}
