package rcconsumer

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Hook is a value that implements at least one of this package's hook
// interfaces or of kgo's. Hooks are given to [WithHooks], or to kgo.WithHooks if
// they implement one of kgo's. Those of this package are called with no lock
// held, from the consumer's own goroutines and from polls, and may be called
// from several at once. They must not block: fetching waits for them.
type Hook = kgo.Hook

// HookNewClient is called once by [New], when the consumer can be used and
// before anything is fetched or a callback of its group is called. A poll finds
// nothing; Close and leaving the group would wait for the hook itself.
//
// It is kgo.HookNewClient for a Consumer. A hook that has kgo's gets the client
// underneath, which cannot be used yet.
type HookNewClient interface{ OnNewClient(*Consumer) }

// HookClientClosed is called once, at the end of the first [Consumer.Close]. It
// must not call Close. It is kgo.HookClientClosed for a Consumer.
type HookClientClosed interface{ OnClientClosed(*Consumer) }

// HookAnomaly is called when the broker's list of aborted transactions and the
// log contradict each other.
type HookAnomaly interface{ OnAnomaly(Anomaly) }

// HookAbortedBatch is called for every batch that was dropped because its
// transaction was aborted, when its header is scanned.
type HookAbortedBatch interface {
	OnAbortedBatch(topic string, partition int32, b BatchInfo)
}

// HookFetchError is called for every error of a Fetch, ListOffsets,
// OffsetForLeaderEpoch or Metadata answer that the consumer retries on its own.
// topic is empty and partition -1 if a whole broker failed. The same error is
// told at most once a second per partition or broker.
type HookFetchError interface {
	OnFetchError(topic string, partition int32, err error)
}

// HookOffsetReset is called when the consumer moves a partition to an offset
// that nobody asked for: to the log start after records were deleted, to where
// the log was truncated, or by kgo.ConsumeResetOffset.
type HookOffsetReset interface {
	OnOffsetReset(topic string, partition int32, from, to int64)
}

// BatchInfo describes a batch by its header.
type BatchInfo struct {
	BaseOffset, LastOffset int64 // inclusive
	Records                int   // as the header claims
	Bytes                  int   // on the wire
	ProducerID             int64
	ProducerEpoch          int16
}

// Anomaly is a contradiction between the broker's list of aborted transactions
// and the log. Kinds:
//
//   - "missing": a marker in view aborts a transaction that the list lacks; its
//     records were dropped all the same.
//   - "contradicted": a marker in view commits records that the list would have
//     dropped (a stale, shifted or invented entry); they were delivered.
//   - "duplicate": the same entry came more than once; harmless.
//   - "leaked": an abort marker ends a transaction of which an earlier answer
//     delivered records: aborted data was handed out, because the list of that
//     answer did not name it.
type Anomaly struct {
	Kind, Topic string
	Partition   int32
	Offset      int64 // of the batch or marker where it shows
	ProducerID  int64
	Detail      string
}

func isHook(h any) bool {
	switch h.(type) {
	case HookNewClient, HookClientClosed, HookAnomaly, HookAbortedBatch, HookFetchError, HookOffsetReset:
		return true
	default:
		return false
	}
}

// eachHook calls fn for every hook that implements T.
func eachHook[T any](hooks []Hook, fn func(T)) {
	for _, h := range hooks {
		if t, ok := h.(T); ok {
			fn(t)
		}
	}
}

func implements[T any, H any](hooks []H) bool {
	for _, h := range hooks {
		if _, ok := any(h).(T); ok {
			return true
		}
	}
	return false
}

// reporter tells log and hooks what the consumer does on its own.
type reporter struct {
	cfg *config
	// listen: somebody counts records in and out of the buffer.
	wantsRecords bool
	// wantsAborted: somebody wants to hear of every dropped batch.
	wantsAborted bool
	// wantsRead: somebody wants to hear of every decoded batch.
	wantsRead bool

	hookWG sync.WaitGroup // of short goroutines that call hooks
}

func newReporter(cfg *config) *reporter {
	listen := implements[kgo.HookFetchRecordBuffered](cfg.kgoHooks) || implements[kgo.HookFetchRecordUnbuffered](cfg.kgoHooks)
	return &reporter{
		cfg: cfg, wantsRecords: listen,
		wantsAborted: implements[HookAbortedBatch](cfg.hooks),
		wantsRead:    implements[kgo.HookFetchBatchRead](cfg.kgoHooks),
	}
}

func (r *reporter) pollStart(ctx context.Context) {
	eachHook(r.cfg.kgoHooks, func(h kgo.HookPollStart) { h.OnPollStart(ctx) })
}

func (r *reporter) buffered(records []*kgo.Record) {
	eachHook(r.cfg.kgoHooks, func(h kgo.HookFetchRecordBuffered) {
		for _, rec := range records {
			h.OnFetchRecordBuffered(rec)
		}
	})
}

func (r *reporter) unbuffered(records []*kgo.Record, polled bool) {
	eachHook(r.cfg.kgoHooks, func(h kgo.HookFetchRecordUnbuffered) {
		for _, rec := range records {
			h.OnFetchRecordUnbuffered(rec, polled)
		}
	})
}

// batchRead reports a decoded batch to kgo's hooks. Dropped batches are not
// reported, because their decompressed size is unknown: see Stats.
func (r *reporter) batchRead(broker kgo.BrokerMetadata, topic string, partition int32, m kgo.FetchBatchMetrics) {
	eachHook(r.cfg.kgoHooks, func(h kgo.HookFetchBatchRead) { h.OnFetchBatchRead(broker, topic, partition, m) })
}

func (r *reporter) anomaly(a Anomaly) {
	r.log(kgo.LogLevelWarn, "the broker's list of aborted transactions contradicts the log",
		"kind", a.Kind, "topic", a.Topic, "partition", a.Partition, "offset", a.Offset, "producer_id", a.ProducerID, "detail", a.Detail)
	eachHook(r.cfg.hooks, func(h HookAnomaly) { h.OnAnomaly(a) })
}

func (r *reporter) fetchError(topic string, partition int32, err error) {
	r.log(kgo.LogLevelInfo, "retrying after an error", "topic", topic, "partition", partition, "err", err)
	eachHook(r.cfg.hooks, func(h HookFetchError) { h.OnFetchError(topic, partition, err) })
}

func (r *reporter) offsetReset(topic string, partition int32, from, to int64) {
	r.log(kgo.LogLevelWarn, "the partition was moved to another offset", "topic", topic, "partition", partition, "from", from, "to", to)
	eachHook(r.cfg.hooks, func(h HookOffsetReset) { h.OnOffsetReset(topic, partition, from, to) })
}

func (r *reporter) log(level kgo.LogLevel, msg string, keyvals ...any) {
	switch {
	case r.cfg.slog != nil:
		r.cfg.slog.Log(context.Background(), slogLevel(level), msg, keyvals...)
	case r.cfg.logger != nil && r.cfg.logger.Level() >= level:
		r.cfg.logger.Log(level, msg, keyvals...)
	}
}

// discardRecords disposes of decoded records that no poll returns. As in kgo,
// hooks get them on another goroutine, and may keep or recycle them.
func (r *reporter) discardRecords(records []*kgo.Record) {
	if len(records) > 0 && r.wantsRecords {
		r.hookWG.Go(func() { r.unbuffered(records, false) })
		return
	}
	for _, rec := range records {
		rec.Recycle()
	}
}

func slogLevel(l kgo.LogLevel) slog.Level {
	switch l {
	case kgo.LogLevelError:
		return slog.LevelError
	case kgo.LogLevelWarn:
		return slog.LevelWarn
	case kgo.LogLevelInfo:
		return slog.LevelInfo
	default:
		return slog.LevelDebug
	}
}

// WithHooks adds hooks of this package and of kgo, in any mixture; see [Hook].
// Each is called for whatever it implements, in the order given, together with
// those of kgo.WithHooks. A slice of hooks counts as its elements. New refuses a
// value that implements no hook at all.
//
// A hook given to kgo.WithHooks that also implements one of ours need not be
// given again: a hook that is given twice is called twice.
func WithHooks(hooks ...Hook) kgo.Opt {
	all, err := flattenHooks(hooks)
	var kgoOpts []kgo.Hook
	for _, h := range all {
		if isKgoHook(h) {
			kgoOpts = append(kgoOpts, h)
		}
	}
	return option{
		Opt:   kgo.WithHooks(kgoOpts...), // what kgo itself makes of it
		name:  "WithHooks",
		apply: func(*ownOptions) error { return err },
		hooks: all,
	}
}

// flattenHooks returns the hooks in a list, in which kgo allows lists too.
func flattenHooks(hooks []Hook) (all []Hook, err error) {
	for _, h := range hooks {
		more, isList := h.([]Hook)
		switch {
		case isHook(h), isKgoHook(h):
			more = []Hook{h}
		case isList:
			if more, err = flattenHooks(more); err != nil {
				return nil, err
			}
		default:
			return nil, fmt.Errorf("WithHooks: %T implements no hook of this package or of kgo", h)
		}
		all = append(all, more...)
	}
	return all, nil
}

// isKgoHook reports whether kgo takes a value for a hook of its own. kgo takes
// a list for one too.
func isKgoHook(h Hook) bool {
	if _, isList := h.([]Hook); isList {
		return false
	}
	return kgo.ValidateOpts(kgo.WithHooks(h)) == nil
}

// hookCarrier takes a hook that is ours alone through kgo's options, so that all
// hooks come back in one order. It stands for a hook of kgo's and does nothing.
type hookCarrier struct{ hook Hook }

func (hookCarrier) OnClientClosed(*kgo.Client) {}

func wrapOwnHooks(hooks []Hook) []kgo.Hook {
	list := make([]kgo.Hook, 0, len(hooks))
	for _, h := range hooks {
		if !isKgoHook(h) {
			h = hookCarrier{h}
		}
		list = append(list, h)
	}
	return list
}
