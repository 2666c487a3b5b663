package rctable

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
)

// apply decodes a record into the store that is being filled.
func (t *Table[V]) apply(r *kgo.Record) {
	if r.Key == nil {
		return
	}
	u := update[V]{key: string(r.Key), origin: origin{r.Timestamp.UnixMilli(), r.Partition}, tombstone: r.Value == nil}
	if !u.tombstone {
		u.value, u.err = t.decodeSafely(ownCopy(r))
	}
	if u.err != nil {
		u.err = fmt.Errorf("topic %s partition %d offset %d: decode: %w", t.topic, r.Partition, r.Offset, u.err)
	}

	other, isSpread := t.filling.apply(&u)
	if isSpread && !t.warned {
		t.warned = true
		// The key may be personal data, so the offset stands for it.
		kgovalue.Warn(r.Context, t.consumer, "a key is in two partitions, so its old value can return once it is deleted; "+
			"write a tombstone to its old partition, and then its value again, with a later timestamp",
			"topic", t.topic, "partition", r.Partition, "offset", r.Offset, "other_partition", other)
	}
}

func (t *Table[V]) decodeSafely(r *kgo.Record) (value V, err error) {
	defer func() {
		if p := recover(); p != nil { // or else one record would crash every replica at every start
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return t.decode(r)
}

// ownCopy returns a record that shares no memory with its Fetch response.
func ownCopy(r *kgo.Record) *kgo.Record {
	c := *r
	both := append(append(make([]byte, 0, len(r.Key)+len(r.Value)), r.Key...), r.Value...) // one allocation
	c.Key = slices.Clip(both[:len(r.Key)])
	c.Value = both[len(r.Key):]
	c.Headers = slices.Clone(r.Headers)
	for i, h := range c.Headers {
		c.Headers[i] = kgo.RecordHeader{Key: strings.Clone(h.Key), Value: slices.Clone(h.Value)}
	}
	return &c
}
