package kgoopt

import (
	"encoding/json"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// What kgo.Offset shows of its kinds through EpochOffset.
const (
	AtEnd       = -1
	AtStart     = -2
	AtLookback  = -997
	AtRewind    = -998
	AtCommitted = -999

	// Not kgo's:
	AwaitGroup = -1000 // where the group will say
	AwaitSeek  = -1001 // where a seek will say
)

// Offset is a kgo.Offset taken apart: where to start, or where to go after
// a loss.
type Offset struct {
	At       int64 // an offset, a millisecond timestamp if byTime, or one of the constants above
	Relative int64 // added to at, in offsets
	Epoch    int32 // leader epoch of the record before at; -1 unknown
	ByTime   bool  // at is a timestamp, in milliseconds since the Unix epoch
	NoReset  bool  // an offset out of range is fatal for the partition
	Lookback time.Duration
	Stored   bool // a committed or sought offset, not a start option: out of range, it resets to the log start
}

// Exact reports whether the spec names one offset, and which.
func (s Offset) Exact() (int64, bool) {
	if s.ByTime || s.At < 0 {
		return 0, false
	}
	return max(0, SaturatingAdd(s.At, s.Relative)), true
}

// SaturatingAdd is the sum of an offset and a distance, or the last offset there is.
func SaturatingAdd(offset, distance int64) int64 {
	if distance > 0 && offset > math.MaxInt64-distance {
		return math.MaxInt64
	}
	return offset + distance
}

// ParseOffset takes o apart. kgo.Offset is opaque but comparable, so a property is
// read by deriving from o the value that has it and comparing: two values that
// agree in all else are equal only if o had the property already.
func ParseOffset(o kgo.Offset) Offset {
	eo := o.EpochOffset()
	s := Offset{At: eo.Offset, Epoch: eo.Epoch}
	s.Relative, s.Lookback = hiddenFields(o)
	switch {
	case s.At == AtCommitted && o == o.AtCommitted():
		s.NoReset = true
	case s.At == AtRewind && o == kgo.RewindOffset(s.Lookback):
	case s.At == AtLookback && o == kgo.LookbackOffset(s.Lookback):
	default:
		s.ByTime = o == o.AfterMilli(s.At)
		if s.ByTime {
			s.NoReset = o == o.AtCommitted().AfterMilli(s.At)
		} else {
			s.NoReset = o == o.AtCommitted().At(s.At)
		}
	}
	return s
}

// hiddenFields reads what only the JSON form of an offset shows.
func hiddenFields(o kgo.Offset) (relative int64, lookback time.Duration) {
	var f struct {
		Relative int64
		Lookback string
	}
	if b, err := json.Marshal(o); err == nil {
		_ = json.Unmarshal(b, &f) // kgo's own output; a change of its form is caught by TestSpecOf
	}
	lookback, _ = time.ParseDuration(f.Lookback)
	return f.Relative, lookback
}
