package aheadfetch

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/fetchtap"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/partition"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchplan"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// Env is shared by the read-ahead from all brokers of a consumer. Its exported fields never change.
type Env struct {
	Budget     *fetchbuf.Budget
	Pool       *readahead.Pool
	Process    *neighbour.Process
	Logins     *Logins
	Tap        *fetchtap.Tap // nil without ReuseRecords
	Connection kgoopt.Connection
	Request    fetchplan.Options

	Connections func() int                    // the value of ReadAheadConnections
	Limits      func() readahead.Limits       // for one broker
	RoundTrip   func() time.Duration          // the shortest to any broker, or 0
	LastPoll    func(now time.Time) time.Time // when the application last asked for records
	Broker      func(id int32) kgo.BrokerMetadata
	// ClientOptions returns the options of a client that connects like the consumer's.
	ClientOptions func(kgo.BrokerMetadata) []kgo.Opt

	// Go starts a goroutine that the consumer cancels and awaits when it closes. Only such a goroutine
	// may call it. Any may call GoIfOpen.
	Go       func(func(context.Context))
	GoIfOpen func(func(context.Context)) bool
	// DecodeAhead starts decoding the records that were delivered.
	DecodeAhead func()
	Log         func(level kgo.LogLevel, msg string, keyvals ...any)

	runs     atomic.Int32                // brokers from which the consumer reads ahead
	reported [aheadObstacles]atomic.Bool // see reportNoReadAhead
}

// Fetcher sends the ordinary Fetch requests to the broker.
type Fetcher interface {
	Partitions() []*partition.State
	// Failing reports whether its latest request has failed.
	Failing() bool
	// Wakeup makes it plan its next request.
	Wakeup()
}

// obstacle is a reason why read-ahead cannot work.
type obstacle uint8

const (
	aheadGaveWay obstacle = iota
	aheadThrottled
	aheadFailed
	aheadObstacles // their number
)

// reportNoReadAhead logs the first obstacle of each kind. It is no warning, because the
// ordinary connection goes on.
func (env *Env) reportNoReadAhead(o obstacle, broker int32, err error) {
	level := kgo.LogLevelInfo
	if env.reported[o].Swap(true) {
		level = kgo.LogLevelDebug
	}
	message := [...]string{
		aheadGaveWay:   "read-ahead is paused, because a connection failed or was slow to open",
		aheadThrottled: "read-ahead is limited to stay below the broker's quota",
		aheadFailed:    "read-ahead is paused, because one of its requests failed",
	}[o]
	env.Log(level, message, "broker", broker, "err", err)
}
