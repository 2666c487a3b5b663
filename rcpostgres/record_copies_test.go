package rcpostgres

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
	copies := copiesOf(polled())
	for _, c := range copies {
		_ = append(c.Key, '!')
		_ = append(c.Value, '!')
	}
	require.Equal(t, polled(), copies)
}
