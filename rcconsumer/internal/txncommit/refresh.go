package txncommit

import (
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

const (
	// refreshInterval is the producer's kgo.MetadataMinAge. kgo waits for a refresh after each retriable
	// error of a Produce request. On a busy cluster, most transactions begin with CONCURRENT_TRANSACTIONS.
	refreshInterval = 250 * time.Millisecond
	// unknownTopicTime is how long a broker may lack an output topic. kgo's defaults allow about 10 s.
	unknownTopicTime = 12 * time.Second
)

// refreshDefaults returns the options that precede the application's. It returns none if those set the
// interval, or a limit that counts refreshes and so would be reached far sooner.
func refreshDefaults(opts []kgo.Opt) []kgo.Opt {
	probes := []kgo.Opt{kgo.MetadataMinAge(refreshInterval), kgo.UnknownTopicRetries(0), kgo.RecordRetries(math.MaxInt32)}
	applies := false
	_ = kgoopt.Inspect(func(cl *kgo.Client) { // creating the client reports an error
		applies = kgoopt.Value[time.Duration](cl, kgo.MetadataMinAge) == refreshInterval &&
			kgoopt.Value[int64](cl, kgo.UnknownTopicRetries) <= 0 && kgoopt.Value[int64](cl, kgo.RecordRetries) >= math.MaxInt32
	}, slices.Concat(probes, opts)...)
	if !applies {
		return nil
	}
	return []kgo.Opt{kgo.MetadataMinAge(refreshInterval), kgo.UnknownTopicRetries(int(unknownTopicTime / refreshInterval))}
}
