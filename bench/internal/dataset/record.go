package dataset

import (
	"fmt"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var words = []string{"pending", "shipped", "settled", "revoked", "created", "invoice", "payment", "account"}

// Value returns size bytes that compress like JSON: fixed names, a few words and
// random digits.
func Value(random *rand.Rand, size int) []byte {
	v := fmt.Appendf(nil, `{"id":"#%016x"`, random.Uint64())
	for len(v) < size {
		v = fmt.Appendf(v, `,"state":"%s","amount":%d,"reference":"%08x"`,
			words[random.IntN(len(words))], random.IntN(1_000_000), random.Uint32())
	}
	return fmt.Appendf(v[:size-8], `%06x"}`, random.IntN(1<<24))
}

// TracingHeaders returns four headers that are typical of a traced service.
func TracingHeaders(random *rand.Rand) []kmsg.Header {
	return []kmsg.Header{
		{Key: "traceparent", Value: fmt.Appendf(nil, "00-%016x%016x-%016x-01", random.Uint64(), random.Uint64(), random.Uint64())},
		{Key: "content-type", Value: []byte("application/json")},
		{Key: "event-type", Value: []byte(words[random.IntN(len(words))])},
		{Key: "request-id", Value: fmt.Appendf(nil, "%016x", random.Uint64())},
	}
}
