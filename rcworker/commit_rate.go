package rcworker

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// commitRate bounds the outputs that wait for a transaction, and so the time that a drain needs for them.
//
// Kafka's quotas allow a burst of 10 s, and delay only the requests that follow it. The speed of one
// transaction therefore says little, and the bound follows the bytes of the last seconds instead.
type commitRate struct {
	recent float64   // committed bytes, which fade with rateMemory
	at     time.Time // of the latest commit
	// peak is the highest value of recent. No quota is below it, so it is 0 for quotaMemory after a throttle.
	peak        float64
	throttledAt time.Time // of the latest commit that was throttled
}

const (
	rateMemory  = 7500 * time.Millisecond
	quotaMemory = time.Minute
	// quotaBacklog is the bound under a quota, at a steady rate.
	quotaBacklog = 2500 * time.Millisecond
	// throttleMemory replaces rateMemory for a throttle time. The burst before it was above the quota.
	throttleMemory = time.Second
)

// add records a transaction that has committed, and the longest throttle time that it has caused.
func (r *commitRate) add(bytes int64, throttle time.Duration, now time.Time) {
	r.recent = r.recent*fade(now.Sub(r.at), rateMemory) + float64(bytes)
	r.recent *= fade(throttle, throttleMemory)
	r.at = now
	if throttle > 0 {
		r.throttledAt = now
	}
	r.peak = max(r.peak, r.recent)
	if now.Sub(r.throttledAt) < quotaMemory {
		r.peak = 0
	}
}

// limited reports whether a quota has lately throttled the commits.
func (r *commitRate) limited() bool { return r.peak == 0 && !r.throttledAt.IsZero() }

func (r *commitRate) bound(now time.Time) int64 {
	if !r.limited() {
		return max(initialTransactionBytes, int64(r.peak))
	}
	rate := r.recent * fade(now.Sub(r.at), rateMemory) / rateMemory.Seconds()
	return max(minSlowTransactionBytes, int64(rate*quotaBacklog.Seconds()))
}

func fade(age, memory time.Duration) float64 { return math.Exp(-age.Seconds() / memory.Seconds()) }

// maxRequestThrottle is the longest throttle time of a quota on request time, with Kafka's default window.
const maxRequestThrottle = time.Second

// throttleHook keeps the longest throttle time of the Produce responses since take. kgo does not name a
// throttled request, but reports it right after the response. A rare confusion only changes some bounds.
type throttleHook struct {
	key     atomic.Int32 // of the latest response
	longest atomic.Int64
	// requestQuotaAt is the time of the latest throttle that no byte quota explains, or nil.
	requestQuotaAt atomic.Pointer[time.Time]
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (h *throttleHook) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	h.key.Store(int32(key))
}

// OnBrokerThrottle implements kgo.HookBrokerThrottle.
func (h *throttleHook) OnBrokerThrottle(_ kgo.BrokerMetadata, d time.Duration, _ bool) {
	switch kmsg.Key(h.key.Load()) {
	case kmsg.Produce:
		h.longest.Store(max(h.longest.Load(), int64(d)))
	case kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat, kmsg.TxnOffsetCommit, kmsg.EndTxn:
		h.requestQuotaAt.Store(new(time.Now()))
	default:
	}
}

// take ignores a throttle that a quota on request time explains. Smaller transactions would need more requests.
func (h *throttleHook) take() time.Duration {
	d := time.Duration(h.longest.Swap(0))
	if at := h.requestQuotaAt.Load(); at != nil && time.Since(*at) < quotaMemory && d <= maxRequestThrottle {
		return 0
	}
	return d
}
