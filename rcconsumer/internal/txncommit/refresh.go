package txncommit

import (
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

const (
	// refreshInterval is the producer's kgo.MetadataMinAge. kgo waits for a refresh after each retriable
	// error of a Produce request. On a busy cluster, most transactions begin with CONCURRENT_TRANSACTIONS.
	refreshInterval = 250 * time.Millisecond
	// unknownTopicTime is how long a broker may lack an output topic. kgo's defaults allow about 10 s.
	unknownTopicTime = 12 * time.Second
)

// refreshDefaults returns the options that precede the application's.
func refreshDefaults(opts []kgo.Opt) []kgo.Opt {
	// kgo does not say which options were set. A probe keeps its value only if the application has not overridden it.
	probes := []kgo.Opt{kgo.MetadataMinAge(refreshInterval), kgo.UnknownTopicRetries(0), kgo.RecordRetries(math.MaxInt32)}
	applies := false
	_ = kgoopt.Inspect(func(cl *kgo.Client) { // creating the client reports an error
		applies = kgovalue.MetadataMinAge.Of(cl) == refreshInterval &&
			kgovalue.UnknownTopicRetries.Of(cl) <= 0 && kgovalue.RecordRetries.Of(cl) >= math.MaxInt32
	}, slices.Concat(probes, opts)...)
	if !applies {
		// The application has chosen the interval, or a limit that counts refreshes. With one every 250 ms instead of
		// every 5 s, its records would fail far sooner than it expects.
		return nil
	}
	return []kgo.Opt{kgo.MetadataMinAge(refreshInterval), kgo.UnknownTopicRetries(int(unknownTopicTime / refreshInterval))}
}
