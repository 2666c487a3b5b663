package recordfmt

import (
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// jsonTime is RFC 3339 in UTC with milliseconds, Kafka's resolution.
const jsonTime = "2006-01-02T15:04:05.000Z07:00"

// partitionCache holds the formatted topic and partition of the previous record.
type partitionCache struct {
	topic     string
	partition int32
	text      []byte
}

func (c *partitionCache) get(r *kgo.Record, format func([]byte, *kgo.Record) []byte) []byte {
	if c.text == nil || r.Partition != c.partition || r.Topic != c.topic {
		c.topic = r.Topic
		c.partition = r.Partition
		c.text = format(c.text[:0], r)
	}
	return c.text
}

// offsetCache formats offsets, reusing all but the last three digits.
type offsetCache struct {
	thousands int64
	text      []byte
}

func (c *offsetCache) append(dst []byte, offset int64) []byte {
	if offset < 1000 {
		return strconv.AppendInt(dst, offset, 10)
	}
	if thousands := offset / 1000; thousands != c.thousands {
		c.thousands = thousands
		c.text = strconv.AppendInt(c.text[:0], thousands, 10)
	}
	return appendThreeDigits(append(dst, c.text...), uint32(offset%1000))
}

// timeCache formats times as jsonTime, reusing all but the milliseconds.
type timeCache struct {
	second int64
	text   []byte
}

func (c *timeCache) append(dst []byte, t time.Time) []byte {
	if second := t.Unix(); c.text == nil || second != c.second {
		text := t.UTC().AppendFormat(c.text[:0], jsonTime)
		c.second = second
		c.text = text[:len(text)-len("000Z")]
	}
	return append(appendThreeDigits(append(dst, c.text...), uint32(t.Nanosecond())/1e6), 'Z')
}

func appendThreeDigits(dst []byte, n uint32) []byte {
	return append(dst, '0'+byte(n/100), '0'+byte(n/10%10), '0'+byte(n%10))
}
