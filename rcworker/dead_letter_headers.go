package rcworker

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker/internal/detach"
	"example.com/readcommitted/rcworker/internal/lettertrim"
)

// The headers that follow a dead letter's own, in this order. Their values are text. If the broker
// rejects the record as too large, the worker omits the last three, or else all, and logs the origin.
// A record that has such headers of its own keeps them, so the last ones count. [Replay] replaces those.
const (
	HeaderTopic     = "rcworker.topic"
	HeaderPartition = "rcworker.partition"
	HeaderOffset    = "rcworker.offset"
	// HeaderTimestamp is the original's, in Unix milliseconds. A dead letter has the time of its write,
	// so that retention does not delete it at once.
	HeaderTimestamp = "rcworker.timestamp"
	HeaderGroup     = "rcworker.group"
	HeaderError     = "rcworker.error" // at most 1,024 bytes
)

const maxErrorBytes = 1024

// headersOf returns the headers in the order that package lettertrim expects.
func headersOf(failure *HandlerError, group string) []kgo.RecordHeader {
	number := func(n int64) []byte { return strconv.AppendInt(nil, n, 10) }
	text := strings.ToValidUTF8(failure.Err.Error(), "?")
	text = strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "")
	return []kgo.RecordHeader{
		{Key: HeaderTopic, Value: []byte(failure.Topic)},
		{Key: HeaderPartition, Value: number(int64(failure.Partition))},
		{Key: HeaderOffset, Value: number(failure.Offset)},
		{Key: HeaderTimestamp, Value: number(failure.Records[0].Timestamp.UnixMilli())},
		{Key: HeaderGroup, Value: []byte(group)},
		{Key: HeaderError, Value: []byte(text)},
	}
}

// origin is the content of a dead letter's last set of headers.
type origin struct {
	topic, group string
	partition    int32
	offset       int64
	timestamp    time.Time
	errorText    string
	ownHeaders   int // precede that set
}

// originOf returns false if the last set is incomplete or malformed. An earlier set is of another failure.
func originOf(letter *kgo.Record) (origin, bool) {
	first := len(letter.Headers) - 1
	for first >= 0 && letter.Headers[first].Key != HeaderTopic { // a producer's hook may have added later ones
		first--
	}
	if first < 0 || len(letter.Headers)-first < lettertrim.AddedHeaders {
		return origin{}, false
	}
	set := letter.Headers[first:]
	for i, key := range []string{HeaderTopic, HeaderPartition, HeaderOffset, HeaderTimestamp, HeaderGroup, HeaderError} {
		if set[i].Key != key {
			return origin{}, false
		}
	}
	partition, partitionErr := strconv.ParseUint(string(set[1].Value), 10, 31)
	offset, offsetErr := strconv.ParseUint(string(set[2].Value), 10, 63)
	millis, timestampErr := strconv.ParseInt(string(set[3].Value), 10, 64)
	return origin{
		topic: string(set[0].Value), group: string(set[4].Value), partition: int32(partition), offset: int64(offset),
		timestamp: time.UnixMilli(millis), errorText: string(set[5].Value), ownHeaders: first,
	}, errors.Join(partitionErr, offsetErr, timestampErr) == nil
}

// restore returns the record of a letter. It is a copy, so that a handler's changes do not reach the next letter.
func (o *origin) restore(letter *kgo.Record) *kgo.Record {
	c := detach.Copy(letter)
	return &kgo.Record{
		Key: c.Key, Value: c.Value, Headers: slices.Clip(c.Headers[:o.ownHeaders]), Context: c.Context,
		Topic: o.topic, Partition: o.partition, Offset: o.offset, Timestamp: o.timestamp,
		LeaderEpoch: -1, ProducerID: -1, ProducerEpoch: -1, // a letter does not store these
	}
}
