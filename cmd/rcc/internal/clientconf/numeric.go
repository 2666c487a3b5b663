package clientconf

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

const (
	fetchMaxBytes     = "fetch.max.bytes"
	partitionMaxBytes = "max.partition.fetch.bytes"
	receiveMaxBytes   = "receive.message.max.bytes"
	replicaFetchBytes = "replica.fetch.max.bytes"
	setupTimeout      = "socket.connection.setup.timeout.ms"
	requestTimeout    = "request.timeout.ms"
	maxIdle           = "connections.max.idle.ms"

	// The defaults of kgo.FetchMaxBytes and kgo.BrokerMaxReadBytes.
	defaultFetchMax   = 50 << 20
	defaultReceiveMax = 100 << 20
)

// numericProperties lists the numeric properties and their kgo options. The
// inclusive bounds are kgo's.
var numericProperties = []struct {
	name     string
	min, max int64
	options  func(n int64) []kgo.Opt
}{
	{"fetch.min.bytes", 1, math.MaxInt32, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.FetchMinBytes(int32(n))} }},
	{fetchMaxBytes, 1, 512 << 20, fetchBytesOptions},
	{partitionMaxBytes, 1, 512 << 20, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.FetchMaxPartitionBytes(int32(n))} }},
	{receiveMaxBytes, 1000, 1 << 30, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.BrokerMaxReadBytes(int32(max(n, 1<<10)))} }},
	{replicaFetchBytes, 1, math.MaxInt32, func(n int64) []kgo.Opt { return []kgo.Opt{rcconsumer.ReplicaFetchBytes(int32(n))} }},
	{"fetch.max.wait.ms", 10, 300_000, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.FetchMaxWait(milliseconds(n))} }},
	{requestTimeout, 100, 900_000, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.RequestTimeoutOverhead(milliseconds(n))} }},
	{maxIdle, 100, 900_000, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.ConnIdleTimeout(milliseconds(n))} }},
	{"metadata.max.age.ms", 100, 3_600_000, metadataAgeOptions},
	{setupTimeout, 10, 600_000, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.DialTimeout(milliseconds(n))} }},
	{sessionTimeout, 100, math.MaxInt32, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.SessionTimeout(milliseconds(n))} }},
	{heartbeatInterval, 1, math.MaxInt32, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.HeartbeatInterval(milliseconds(n))} }},
	{maxPollInterval, 100, math.MaxInt32, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.RebalanceTimeout(milliseconds(n))} }},
	{commitInterval, 100, math.MaxInt32, func(n int64) []kgo.Opt { return []kgo.Opt{kgo.AutoCommitInterval(milliseconds(n))} }},
	{loginBackoff, 0, math.MaxInt32, noOptions},
	{loginBackoffMax, 0, math.MaxInt32, noOptions},
}

func noOptions(int64) []kgo.Opt { return nil }

// duration returns a numeric property in milliseconds, or its default.
func (l *loader) duration(name string, unset time.Duration) time.Duration {
	if n, ok := l.numbers[name]; ok {
		return milliseconds(n)
	}
	return unset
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

// configureNumeric applies the numeric properties. A number in a file that other
// clients accept but kgo does not is replaced by the nearest bound.
func (l *loader) configureNumeric() {
	for _, t := range numericProperties {
		s, ok := l.get(t.name)
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(s.value, 10, 64)
		if strings.HasPrefix(strings.ToLower(s.value), "0x") { // librdkafka accepts hexadecimal
			n, err = strconv.ParseInt(s.value, 0, 64)
		}
		if t.name == maxIdle && n <= 0 && err == nil { // never close: -1 in Java, 0 in librdkafka
			n = math.MaxInt64
		}
		if bounded := min(max(n, t.min), t.max); err == nil && n >= 0 && n != bounded && s.file != "" {
			n = bounded
			l.adjust(s, fmt.Sprintf("is set to %d, the nearest supported value", n))
		}
		if err != nil || n < t.min || n > t.max {
			l.addProblem(s, "", "want a number from %d to %d", t.min, t.max)
			continue
		}
		l.numbers[t.name] = n
		l.config.addOptions(t.options(n)...)
	}
	l.config.DialTimeout = milliseconds(l.numbers[setupTimeout])
	l.config.RequestTimeout = milliseconds(l.numbers[requestTimeout])
	l.config.MaxPartitionBytes = int32(l.numbers[partitionMaxBytes])
	l.config.ReplicaFetchBytes = int32(l.numbers[replicaFetchBytes])
	l.fitFetchSize()
}

// fitFetchSize checks that receive.message.max.bytes is at least
// fetch.max.bytes. Like librdkafka, it lowers the default fetch size to fit.
func (l *loader) fitFetchSize() {
	receiveMax, ok := l.numbers[receiveMaxBytes]
	if !ok {
		return
	}
	const overhead = 512 // of a Fetch response
	switch fetchMax, explicit := l.numbers[fetchMaxBytes]; {
	case !explicit:
		l.config.addOptions(kgo.FetchMaxBytes(int32(min(defaultFetchMax, receiveMax-overhead))))
	case receiveMax < fetchMax:
		l.addProblem(l.settings[receiveMaxBytes], "", "must be at least %s (%d)", fetchMaxBytes, fetchMax)
	}
}
