package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// DefaultBufferBytes is the default of [BufferBytes].
const DefaultBufferBytes = 128 << 20

// ownOptions are the values of this package's own options.
type ownOptions struct {
	bufferBytes       int64
	returnOnProgress  bool
	hooks             []Hook // of this package, in the order given
	slog              *slog.Logger
	anomalyPolicy     AnomalyPolicy
	commitRecordsOnly bool
	stableInterval    time.Duration
	maxPollInterval   time.Duration // 0: not limited
	blockedAfter      time.Duration
	callbacks
}

// adjustFunc is what kgo.AdjustFetchOffsetsFn takes.
type adjustFunc = func(context.Context, map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error)

// option is one of ours: to kgo it is an option that changes nothing, so users
// keep all options in one slice.
type option struct {
	kgo.Opt
	name  string
	apply func(*ownOptions) error
	hooks []Hook // of WithHooks alone
}

func newOption(name string, apply func(*ownOptions) error) kgo.Opt {
	return option{Opt: kgo.WithHooks(), name: name, apply: apply}
}

// ReadUncommitted switches filtering off: aborted data is delivered and the
// consumer reads to the high watermark, exclusive. It is the same as
// kgo.FetchIsolationLevel(kgo.ReadUncommitted()); the last of several isolation
// options counts.
func ReadUncommitted() kgo.Opt { return kgo.FetchIsolationLevel(kgo.ReadUncommitted()) }

// BufferBytes bounds the memory that the consumer keeps reachable for data that no
// poll has returned yet: Fetch responses, decompressed batches and their records.
// The live heap stays within n + 20 % + one batch. One batch always passes,
// however large, so a small bound slows a consumer down but never stops it.
//
// A Fetch counts from the moment it is sent. As in kgo, a record that the
// application keeps pins its response or its decompressed batch, outside this
// bound. The default is [DefaultBufferBytes]. New refuses a bound below 1.
func BufferBytes(n int64) kgo.Opt {
	return newOption("BufferBytes", func(o *ownOptions) error {
		if n < 1 {
			return fmt.Errorf("BufferBytes(%d): must be at least 1", n)
		}
		o.bufferBytes = n
		return nil
	})
}

// ReturnOnProgress makes polls return also when there is no record to return
// but the position of a partition moved over markers, aborted data or
// compacted offsets, or the partition turned out to be read to its end
// ([Position.CaughtUp]). Such a poll returns no fetches at all (len 0); ask
// [Consumer.Position]. Without this option, as in kgo, a poll with a live
// context returns records or errors only.
func ReturnOnProgress() kgo.Opt {
	return newOption("ReturnOnProgress", func(o *ownOptions) error { o.returnOnProgress = true; return nil })
}

// WithSlog sends the consumer's own log lines to l: retried errors, resets,
// anomalies. Without it they go to the logger given by kgo.WithLogger, if any.
func WithSlog(l *slog.Logger) kgo.Opt {
	return newOption("WithSlog", func(o *ownOptions) error { o.slog = l; return nil })
}

// AnomalyPolicy is what the consumer does about an [Anomaly] besides counting
// it, logging it and calling hooks.
type AnomalyPolicy uint8

const (
	// AnomalyLog goes on. This is the default: what the log itself says has
	// already decided what was delivered.
	AnomalyLog AnomalyPolicy = iota
	// AnomalyFail hands out the records in front of the anomaly, then an
	// [*AnomalyError]; the partition rests until SetOffsets. A duplicate entry
	// is harmless and fails nothing.
	AnomalyFail
)

// OnAnomalyDo chooses what follows an anomaly.
func OnAnomalyDo(p AnomalyPolicy) kgo.Opt {
	return newOption("OnAnomalyDo", func(o *ownOptions) error {
		if p > AnomalyFail {
			return fmt.Errorf("OnAnomalyDo(%d): unknown policy", p)
		}
		o.anomalyPolicy = p
		return nil
	})
}

// Functions that a group calls. They have kgo's shape, with *Consumer where kgo
// has *kgo.Client: commits and positions are the consumer's, not the client's.
type (
	partitionsFunc = func(context.Context, *Consumer, map[string][]int32)
	blockedFunc    = func(context.Context, *Consumer)
	fetchedFunc    = func(context.Context, *Consumer, *kmsg.OffsetFetchResponse) error
	commitFunc     = func(*Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error)
)

// callbacks are the functions given by this package's options.
type callbacks struct {
	onAssigned, onRevoked, onLost partitionsFunc
	onBlocked                     blockedFunc
	onFetched                     fetchedFunc
	onAutoCommit                  commitFunc
}

// groupOption is an option of ours that kgo takes for a group option that
// changes nothing.
type groupOption struct {
	kgo.GroupOpt
	name  string
	apply func(*ownOptions) error
}

func newGroupOption(name string, apply func(*callbacks)) kgo.GroupOpt {
	return groupOption{
		GroupOpt: kgo.RequireStableFetchOffsets(), //nolint:staticcheck // deprecated because it does nothing, which is what is wanted
		name:     name,
		apply:    func(o *ownOptions) error { apply(&o.callbacks); return nil },
	}
}

// OnPartitionsAssigned sets the function that is called when the group assigns
// partitions to this member, before any of them is read. fn may call
// SetOffsets to choose where reading starts; it is also called with nothing
// new. Without BlockRebalanceOnPoll it may run while records are worked on.
//
// It is kgo.OnPartitionsAssigned for a Consumer.
func OnPartitionsAssigned(fn func(context.Context, *Consumer, map[string][]int32)) kgo.GroupOpt {
	return newGroupOption("OnPartitionsAssigned", func(c *callbacks) { c.onAssigned = fn })
}

// OnPartitionsRevoked sets the function that is called when the group takes
// partitions from this member in an orderly way, also when the member leaves.
// By then nothing more of them is handed out, and until fn returns their
// offsets can be committed. With this option the commit on revoke that
// auto-commit would do is left to fn, as in kgo.
//
// Do not wait for a poll in fn: polls wait for fn. It is
// kgo.OnPartitionsRevoked for a Consumer.
func OnPartitionsRevoked(fn func(context.Context, *Consumer, map[string][]int32)) kgo.GroupOpt {
	return newGroupOption("OnPartitionsRevoked", func(c *callbacks) { c.onRevoked = fn })
}

// OnPartitionsLost sets the function that is called when partitions are gone
// already: the group has put this member out, or the session ended with an
// error. Commits of them are refused. It is kgo.OnPartitionsLost for a
// Consumer.
func OnPartitionsLost(fn func(context.Context, *Consumer, map[string][]int32)) kgo.GroupOpt {
	return newGroupOption("OnPartitionsLost", func(c *callbacks) { c.onLost = fn })
}

// OnPartitionsCallbackBlocked sets the function that is called, on a goroutine
// of its own, when a rebalance waits for AllowRebalance. It is
// kgo.OnPartitionsCallbackBlocked for a Consumer.
func OnPartitionsCallbackBlocked(fn func(context.Context, *Consumer)) kgo.GroupOpt {
	return newGroupOption("OnPartitionsCallbackBlocked", func(c *callbacks) { c.onBlocked = fn })
}

// OnOffsetsFetched sets the function that is called with the group's answer to
// where the assigned partitions were committed. An error from fn ends the group
// session. It is kgo.OnOffsetsFetched for a Consumer.
func OnOffsetsFetched(fn func(context.Context, *Consumer, *kmsg.OffsetFetchResponse) error) kgo.GroupOpt {
	return newGroupOption("OnOffsetsFetched", func(c *callbacks) { c.onFetched = fn })
}

// AutoCommitCallback sets the function that is called after every commit that
// the consumer makes on its own: at the auto-commit interval and on revoke.
// Without it failures are logged. fn must not commit. It is
// kgo.AutoCommitCallback for a Consumer.
func AutoCommitCallback(fn func(*Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error)) kgo.GroupOpt {
	return newGroupOption("AutoCommitCallback", func(c *callbacks) { c.onAutoCommit = fn })
}

// CommitThroughMarkers decides whether commits pass what no reader ever sees:
// transaction markers, aborted data and compacted offsets behind the last
// record. They do so by default, so that a group that has read everything has
// a lag of zero; of what comes later too, but not with kgo.TransactionalID. With
// false an offset committed is one past a record, as with kgo.
func CommitThroughMarkers(through bool) kgo.Opt {
	return newOption("CommitThroughMarkers", func(o *ownOptions) error { o.commitRecordsOnly = !through; return nil })
}

// Opts returns the options that were given to [New], kgo's and ours. They make
// another Consumer; to kgo.NewClient ours mean nothing.
func (c *Consumer) Opts() []kgo.Opt { return slices.Clone(c.cfg.opts) }

// OptValue returns the value of an option, as kgo.Client.OptValue does. opt is
// the function that makes the option, kgo's or this package's, or its name; nil
// for an option that nobody knows.
//
// It is what was given to [New], or the default, and for the limits that
// [Consumer.UpdateFetchMaxBytes] replaces what is in force: the client underneath has other
// values for some, since it reads nothing itself. So the isolation level is 1
// unless it was set; a callback is the function over *Consumer that this
// package's option was given, a nil one if none; hooks are kgo's and ours in one
// list.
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
		return []any{v}
	}
	switch name {
	case "WithContext": // the one there ended when the options had been read
		return c.cl.OptValues(name)
	case "FetchMaxBytes": // UpdateFetchMaxBytes changes it
		return []any{c.limits.response.Load()}
	case "FetchMaxPartitionBytes":
		return []any{c.limits.partition.Load()}
	default:
		return c.cfg.optionSource.OptValues(name)
	}
}

// ownValue is the value of an option that kgo does not know, or not as we do.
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
	case "BufferBytes":
		return c.bufferBytes, true
	case "ReturnOnProgress":
		return c.returnOnProgress, true
	case "WithSlog":
		return c.slog, true
	case "OnAnomalyDo":
		return c.anomalyPolicy, true
	case "CommitThroughMarkers":
		return !c.commitRecordsOnly, true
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

// ValidateOpts returns the error that [New] would return, without making a
// consumer. It is kgo.ValidateOpts for one.
func ValidateOpts(opts ...kgo.Opt) error {
	_, err := readConfig(opts)
	return err
}

// CheckKgoOptions returns an error that names the options in a list that
// kgo.NewClient would take and ignore, since they are this package's; nil if
// there are none. Hooks of kgo's in [WithHooks] are no such thing, nor is
// [ReadUncommitted].
func CheckKgoOptions(opts ...kgo.Opt) error {
	var names []string
	for _, opt := range opts {
		switch own := opt.(type) {
		case option:
			if err := own.apply(new(ownOptions)); err != nil {
				return err
			}
			if own.name != "WithHooks" {
				names = append(names, own.name)
			}
			for _, h := range own.hooks {
				if isHook(h) {
					names = append(names, fmt.Sprintf("%s(%T)", own.name, h))
				}
			}
		case groupOption:
			names = append(names, own.name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return errors.New("options that only a Consumer honours, kgo's own client would ignore them: " + strings.Join(names, ", "))
}
