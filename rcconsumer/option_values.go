package rcconsumer

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// This file reads and checks a list of options. options.go defines them.

// Opts returns the options passed to [New]. They can be reused for another
// Consumer; kgo.NewClient would ignore those of this package.
func (c *Consumer) Opts() []kgo.Opt { return slices.Clone(c.cfg.opts) }

// OptValue returns the value of an option, like kgo.Client.OptValue. opt is an
// option function of kgo or this package, or its name. The result is nil for an
// unknown option.
//
// The value is the one passed to [New], or the default, and may differ from that
// of the underlying kgo client. In particular:
//
//   - The isolation level defaults to 1 (read_committed).
//   - The fetch size limits reflect [Consumer.UpdateFetchMaxBytes].
//   - A group callback takes a *Consumer, and is a nil function if unset.
//   - WithHooks lists the hooks of both packages.
func (c *Consumer) OptValue(opt any) any {
	if values := c.OptValues(opt); len(values) > 0 {
		return values[0]
	}
	return nil
}

// OptValues returns all values of an option, as kgo.Client.OptValues does; see
// [Consumer.OptValue].
func (c *Consumer) OptValues(opt any) []any {
	name := kgoopt.Name(opt)
	if v, ok := c.cfg.ownValue(name); ok {
		if name == "GrowingPrefetchBytes" {
			return []any{v, c.cfg.maxPrefetchBytes}
		}
		return []any{v}
	}
	switch name {
	case "WithContext": // optionSource has a cancelled context
		return c.cl.OptValues(name)
	case "FetchMaxBytes": // UpdateFetchMaxBytes changes it
		return []any{c.limits.Get().Response}
	case "FetchMaxPartitionBytes":
		return []any{c.limits.Get().Partition}
	case "ReadAheadConnections": // the default depends on the limits
		return []any{c.aheadConnections()}
	default:
		return c.cfg.optionSource.OptValues(name)
	}
}

// ownValue returns the first value of an option that this package defines or replaces.
func (c *config) ownValue(name string) (v any, ok bool) {
	switch name {
	case "OnPartitionsAssigned":
		return c.onAssigned, true
	case "OnPartitionsRevoked":
		return c.onRevoked, true
	case "OnPartitionsLost":
		return c.onLost, true
	case "OnPartitionsCallbackBlocked":
		return c.onBlocked, true
	case "OnOffsetsFetched":
		return c.onFetched, true
	case "AutoCommitCallback":
		return c.onAutoCommit, true
	case "WithHooks":
		return slices.Clone(c.allHooks), true
	case "DisableAutoCommit": // kgo sets it for a group member with a transactional ID
		return true, c.group != "" && c.commitMode.isTransactional()
	case "BufferBytes":
		return c.bufferBytes, true
	case "GrowingPrefetchBytes":
		return min(c.prefetchBytes, c.maxPrefetchBytes), true // 0 with PrefetchBytes
	case "PrefetchBytes":
		return c.prefetchBytes, true
	case "ReturnOnProgress":
		return c.returnOnProgress, true
	case "ReuseRecords":
		return c.reuseRecords, true
	case "CommitDespiteProduceErrors":
		return c.commitDespiteProduceErrors, true
	case "WithSlog":
		return c.slog, true
	case "ReplicaFetchBytes":
		return c.replicaFetchBytes, true
	case "RequireMarkers":
		return c.requireMarkers, true
	case "TrustAbortedList":
		return c.trustAbortedList, true
	case "OnAnomalyDo":
		return c.anomalyPolicy, true
	case "CommitThroughMarkers":
		return !c.commitRecordsOnly, true
	case "CommitStartOffset":
		return c.commitsStart(), true
	case "StableOffsetInterval":
		return c.stableInterval, true
	case "MaxPollInterval":
		return c.maxPollInterval, true
	case "BlockedAfter":
		return c.blockedAfter, true
	case "ReadUncommitted":
		return c.readUncommitted, true
	default:
		return nil, false
	}
}

// ValidateOpts returns the error that [New] would return for opts, without
// creating a consumer. It replaces kgo.ValidateOpts.
func ValidateOpts(opts ...kgo.Opt) error {
	_, err := readConfig(opts)
	return err
}

// Options holds the values of a list of options, for a library that adds its own before it calls [New].
type Options struct{ cfg config }

// ReadOpts is like [ValidateOpts], and returns the values. It calls no hook.
func ReadOpts(opts ...kgo.Opt) (*Options, error) {
	cfg, err := readConfig(opts)
	if err != nil {
		return nil, err
	}
	return &Options{cfg}, nil
}

// OptValue is like [Consumer.OptValue]. It returns nil for kgo.WithContext, and for the options whose
// defaults depend on others: the fetch size limits and [ReadAheadConnections].
func (o *Options) OptValue(opt any) any {
	switch name := kgoopt.Name(opt); name {
	case "WithContext", "FetchMaxBytes", "FetchMaxPartitionBytes", "ReadAheadConnections":
		return nil
	default:
		if v, ok := o.cfg.ownValue(name); ok {
			return v
		}
		return o.cfg.optionSource.OptValue(name)
	}
}
