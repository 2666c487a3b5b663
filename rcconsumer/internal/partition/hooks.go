package partition

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
)

// RecordHooks calls kgo's hooks for records and batches. Only discardRecords may be called with a
// partition's lock held.
type RecordHooks struct {
	onBuffered   []kgo.HookFetchRecordBuffered
	onUnbuffered []kgo.HookFetchRecordUnbuffered
	onRead       []kgo.HookFetchBatchRead
	// wantsRecords is set if either of the first two has an entry, and wantsRead if the third has.
	wantsRecords, wantsRead bool

	broker   func(id int32) kgo.BrokerMetadata
	discards sync.WaitGroup // goroutines started by discardRecords
}

// NewRecordHooks selects the hooks for records and batches. broker describes a broker to them.
func NewRecordHooks(hooks []kgo.Hook, broker func(id int32) kgo.BrokerMetadata) *RecordHooks {
	h := &RecordHooks{
		onBuffered:   implementing[kgo.HookFetchRecordBuffered](hooks),
		onUnbuffered: implementing[kgo.HookFetchRecordUnbuffered](hooks),
		onRead:       implementing[kgo.HookFetchBatchRead](hooks),
		broker:       broker,
	}
	h.wantsRecords = len(h.onBuffered)+len(h.onUnbuffered) > 0
	h.wantsRead = len(h.onRead) > 0
	return h
}

func implementing[T kgo.Hook](hooks []kgo.Hook) (found []T) {
	for _, h := range hooks {
		if t, ok := h.(T); ok {
			found = append(found, t)
		}
	}
	return found
}

// Wait waits until the hooks have got all discarded records.
func (h *RecordHooks) Wait() { h.discards.Wait() }

func (h *RecordHooks) buffered(records []*kgo.Record) {
	for _, hook := range h.onBuffered {
		for _, r := range records {
			hook.OnFetchRecordBuffered(r)
		}
	}
}

func (h *RecordHooks) unbuffered(records []*kgo.Record, polled bool) {
	for _, hook := range h.onUnbuffered {
		for _, r := range records {
			hook.OnFetchRecordUnbuffered(r, polled)
		}
	}
}

// batchesRead reports decoded batches. Dropped batches are not reported, because their decompressed
// size is unknown.
func (h *RecordHooks) batchesRead(broker int32, k Key, batches []kgo.FetchBatchMetrics) {
	meta := h.broker(broker)
	for _, m := range batches {
		for _, hook := range h.onRead {
			hook.OnFetchBatchRead(meta, k.Topic, k.Partition, m)
		}
	}
}

// discardRecords disposes of decoded records that no poll returns. As in kgo,
// hooks get them on another goroutine, and may keep or recycle them.
func (h *RecordHooks) discardRecords(records []*kgo.Record) {
	if len(records) > 0 && h.wantsRecords {
		h.discards.Go(func() { h.unbuffered(records, false) })
		return
	}
	pass.Recycle(records)
}
