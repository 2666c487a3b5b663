package batchtest

import (
	"fmt"
	"strings"
)

// attribute applies the value of a name=value attribute to a batch.
type attribute func(Batch, string) (Batch, error)

// intAttribute returns an attribute that passes an integer to set.
func intAttribute[T int8 | int16 | int32 | int64 | int](bits int, set func(Batch, T) Batch) attribute {
	return func(b Batch, s string) (Batch, error) {
		n, err := parseInt[T](s, bits)
		return set(b, n), err
	}
}

// sizeAttribute returns an attribute that passes a byte count in [0, bound] to set.
func sizeAttribute(bound int, set func(Batch, int) Batch) attribute {
	return func(b Batch, s string) (Batch, error) {
		n, err := parseInt[int](s, 32)
		if err == nil && (n < 0 || n > bound) {
			err = fmt.Errorf("%d is not between 0 and %d bytes", n, bound)
		}
		if err != nil {
			return b, err
		}
		return set(b, n), nil
	}
}

// flagAttribute returns an attribute that takes no value.
func flagAttribute(set func(Batch) Batch) attribute {
	return func(b Batch, s string) (Batch, error) {
		if s != "" {
			return b, fmt.Errorf("takes no value")
		}
		return set(b), nil
	}
}

// batchAttributes apply to every line that describes a v2 batch.
var batchAttributes = map[string]attribute{
	"producer":     intAttribute(64, Batch.Idempotent),
	"epoch":        intAttribute(16, Batch.Epoch),
	"sequence":     intAttribute(32, Batch.Sequence),
	"leader-epoch": intAttribute(32, Batch.LeaderEpoch),
	"horizon":      intAttribute(64, Batch.DeleteHorizon),
	"count":        intAttribute(32, Batch.ClaimCount),
	"last-delta":   intAttribute(32, Batch.ClaimLastOffsetDelta),
	"magic":        intAttribute(8, Batch.ClaimMagic),
}

// emptyAttributes apply to "empty" lines.
var emptyAttributes = map[string]attribute{
	"txn":     flagAttribute(func(b Batch) Batch { return b.Txn(b.producerID) }),
	"control": flagAttribute(Batch.Control),
}

// dataAttributes apply to "batch" lines.
var dataAttributes = map[string]attribute{
	"txn":         flagAttribute(func(b Batch) Batch { return b.Txn(b.producerID) }),
	"append-time": intAttribute(64, Batch.LogAppendTime),
	"trailing":    sizeAttribute(maxBytes, Batch.Trailing),
	"codec": func(b Batch, s string) (Batch, error) {
		c, err := parseCodec(s)
		return b.Codec(c), err
	},
	"payload": func(b Batch, s string) (Batch, error) {
		p, err := parseHex(s)
		return b.Payload(p), err
	},
	"records": func(b Batch, s string) (Batch, error) {
		records, err := keep(b.records, s)
		return b.With(records...), err
	},
	"size": func(b Batch, s string) (Batch, error) {
		return sizeAttribute(maxBytes/(len(b.records)+1), Batch.Size)(b, s)
	},
	"key": func(b Batch, s string) (Batch, error) {
		return b.Each(func(r Record) Record { r.Key = parseText(s); return r }), nil
	},
	"value": func(b Batch, s string) (Batch, error) {
		return b.Each(func(r Record) Record { r.Value = parseText(s); return r }), nil
	},
	"headers":    parseHeaders,
	"timestamps": parseTimestamps,
	"spoil":      parseSpoil,
}

// controlAttributes apply to "abort", "commit" and "control" lines.
var controlAttributes = map[string]attribute{
	"coordinator-epoch": intAttribute(32, func(b Batch, n int32) Batch {
		return b.Each(func(r Record) Record { r.Value = EndMarker(n); return r })
	}),
	"type": func(b Batch, s string) (Batch, error) {
		types := strings.Split(s, ",")
		if len(types) != len(b.records) {
			return b, fmt.Errorf("%d types for %d offsets", len(types), len(b.records))
		}
		var err error
		return b.Each(func(r Record) Record {
			n, parseErr := parseInt[int16](types[r.Offset-b.base], 16)
			if parseErr != nil {
				err = parseErr
			}
			r.Key = ControlKey(n)
			return r
		}), err
	},
	"key": func(b Batch, s string) (Batch, error) {
		key, err := parseHex(s)
		return b.Each(func(r Record) Record { r.Key = key; return r }), err
	},
	"value": func(b Batch, s string) (Batch, error) {
		value, err := parseHex(s)
		return b.Each(func(r Record) Record { r.Value = value; return r }), err
	},
}
