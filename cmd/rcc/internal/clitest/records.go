package clitest

import (
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// SampleValues holds typical record values by name.
var SampleValues = map[string]string{
	"plain":   strings.Repeat("0123456789", 10),
	"long":    strings.Repeat("0123456789", 100),
	"quotes":  `{"id":"9f3c1a7e5b2d4c68","customer":48213,"status":"confirmed","currency":"EUR","path":"a\\b","n":12}`,
	"unicode": strings.Repeat("Grüße aus 東京\u202e\n", 5),
	"binary":  strings.Repeat("\x00\x01ab\xff\x80\x7fc\x10\xc3", 10),
}

// Record returns a consumed record with fixed metadata.
func Record(key, value []byte, headers ...kgo.RecordHeader) *kgo.Record {
	return &kgo.Record{
		Topic: "orders", Partition: 3, Offset: 17, Timestamp: time.UnixMilli(1767319445678),
		Key: key, Value: value, Headers: headers,
		ProducerID: 4021, ProducerEpoch: 2, LeaderEpoch: 5,
	}
}

// Marker returns a control record with the given key.
func Marker(key []byte) *kgo.Record {
	r := Record(key, []byte{0, 0, 0, 0, 0, 1})
	r.Attrs = kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Transactional: true, Control: true})
	return r
}
