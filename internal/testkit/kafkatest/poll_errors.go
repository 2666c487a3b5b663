package kafkatest

import (
	"errors"
	"io"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// PollErrors returns samples of the errors that a poll can return, by name: each of Kafka's error codes and a few
// others, such as "UNKNOWN_MEMBER_ID", and each again as a *kgo.ErrGroupSession, such as "group: UNKNOWN_MEMBER_ID".
// A package that polls checks its own rule against rcconsumer.NeedsAction with them.
func PollErrors() map[string]error {
	causes := map[string]error{"closed connection": io.EOF, "unknown error": errors.New("unknown")}
	for code := int16(-1); code < math.MaxUint8; code++ {
		if err := kerr.TypedErrorForCode(code); err != nil {
			causes[err.Message] = err
		}
	}
	all := map[string]error{"data loss": &kgo.ErrDataLoss{Topic: "t", ConsumedTo: 2, ResetTo: 1}}
	for name, err := range causes {
		all[name] = err
		all["group: "+name] = &kgo.ErrGroupSession{Err: err}
	}
	return all
}
