package clientconf

import (
	"math"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	fetchMaxBytes   = "fetch.max.bytes"
	receiveMaxBytes = "receive.message.max.bytes"
	setupTimeout    = "socket.connection.setup.timeout.ms"

	// defaultReceiveMax is the default of kgo.BrokerMaxReadBytes.
	defaultReceiveMax = 100 << 20
)

// numericProperties lists the numeric properties that map to kgo options. The
// inclusive bounds are kgo's.
var numericProperties = []struct {
	name     string
	min, max int64
	options  func(n int64) []kgo.Opt
}{
	{"fetch.min.bytes", 1, math.MaxInt32, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.FetchMinBytes(int32(n))} }},
	{fetchMaxBytes, 1, 512 << 20, fetchBytesOptions},
	{"max.partition.fetch.bytes", 1, 512 << 20, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.FetchMaxPartitionBytes(int32(n))} }},
	{receiveMaxBytes, 1000, 1 << 30, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.BrokerMaxReadBytes(int32(max(n, 1<<10)))} }},
	{"fetch.max.wait.ms", 10, 300_000, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.FetchMaxWait(milliseconds(n))} }},
	{"request.timeout.ms", 100, 900_000, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.RequestTimeoutOverhead(milliseconds(n))} }},
	{"connections.max.idle.ms", 100, 900_000, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.ConnIdleTimeout(milliseconds(n))} }},
	{"metadata.max.age.ms", 100, 3_600_000, metadataAgeOptions},
	{setupTimeout, 10, 600_000, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.DialTimeout(milliseconds(n))} }},
}

// fetchBytesOptions sets the fetch size and, if necessary, raises the response
// size limit.
func fetchBytesOptions(n int64) []kgo.Opt {
	opts := []kgo.Opt{kgo.FetchMaxBytes(int32(n))}
	if 2*n > defaultReceiveMax { // a response can exceed fetch.max.bytes by one batch
		opts = append(opts, kgo.BrokerMaxReadBytes(int32(2*n)))
	}
	return opts
}

// metadataAgeOptions sets MetadataMaxAge and, if necessary, lowers
// MetadataMinAge to match.
func metadataAgeOptions(n int64) []kgo.Opt {
	age := milliseconds(n)
	opts := []kgo.Opt{kgo.MetadataMaxAge(age)}
	if age < 5*time.Second {
		opts = append(opts, kgo.MetadataMinAge(age))
	}
	return opts
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

func (l *loader) configureNumeric() {
	for _, t := range numericProperties {
		s, ok := l.get(t.name)
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(s.value, 10, 64)
		if err != nil || n < t.min || n > t.max {
			l.addProblem(s, "", "want a number from %d to %d", t.min, t.max)
			continue
		}
		l.config.addOptions(t.options(n)...)
		if t.name == setupTimeout {
			l.config.DialTimeout = milliseconds(n)
		}
	}
	l.checkReceiveLimit()
}

// checkReceiveLimit checks that receive.message.max.bytes is at least
// fetch.max.bytes.
func (l *loader) checkReceiveLimit() {
	s, ok := l.get(receiveMaxBytes)
	if !ok {
		return
	}
	receiveMax, err := strconv.ParseInt(s.value, 10, 64)
	fetchMax := int64(50 << 20) // kgo's default
	if v := l.value(fetchMaxBytes); v != "" && err == nil {
		fetchMax, err = strconv.ParseInt(v, 10, 64)
	}
	if err == nil && receiveMax < fetchMax {
		l.addProblem(s, "", "must be at least %s (%d)", fetchMaxBytes, fetchMax)
	}
}
