package rcconsumer

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/neighbour"

	"example.com/readcommitted/rcconsumer/internal/aheadfetch"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// thisProcess limits the connections, logins and quota that all consumers take.
var thisProcess neighbour.Process

// The pools bound the ranges of all consumers in the process.
var (
	processAheadPool = readahead.NewPool(processAheadBytes)
	smallAheadPool   = readahead.NewPool(smallAheadBytes) // for those with PrefetchBytes
)

const (
	processAheadBytes = 64 << 20
	smallAheadBytes   = 16 << 20
)

// aheadConnections returns the value of ReadAheadConnections.
func (c *Consumer) aheadConnections() int {
	switch {
	case c.cfg.aheadConnectionsSet:
		return c.cfg.aheadConnections
	case c.limits.Get().PartitionSet, c.cfg.maxConcurrent >= 0:
		// The application has limited its fetches, and extra requests would exceed what it expects.
		return 0
	default:
		return DefaultReadAheadConnections
	}
}

// aheadLimits returns the limits of the read-ahead from one broker.
func (c *Consumer) aheadLimits() readahead.Limits {
	set := c.limits.Get()
	request := int64(set.Response)
	if set.PartitionSet {
		request = min(request, int64(set.Partition))
	}
	return readahead.NewLimits(c.aheadConnections(), request, min(int64(set.Response), c.cfg.bufferBytes/2))
}

// connectionOptions returns those for an extra connection to a broker.
func (c *Consumer) connectionOptions(meta kgo.BrokerMetadata) []kgo.Opt {
	return kgoopt.ConnectionOptions(c.ctx, c.cfg.optionSource, c.cfg.kgoHooks, meta)
}

func (c *Consumer) setUpReadAhead() {
	cfg := &c.cfg
	c.aheadEnv = aheadfetch.Env{
		Budget: c.budget, Pool: cfg.aheadPool, Process: cfg.process, Logins: c.logins, Tap: c.tap,
		Connection: cfg.connection, Request: cfg.requestOptions(),
		Connections: c.aheadConnections, Limits: c.aheadLimits, RoundTrip: c.monitor.RoundTrip, LastPoll: c.activity.lastPoll, Broker: c.brokerMetadata,
		ClientOptions: c.connectionOptions, Go: c.spawn, GoIfOpen: c.spawnIfOpen, DecodeAhead: c.decodeAhead, Log: c.report.log,
	}
}
