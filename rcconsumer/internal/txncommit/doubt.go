package txncommit

import (
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxRequestDelay is about as long as TCP retransmits by default.
const maxRequestDelay = 15 * time.Minute

// InDoubt is a kgo hook that tracks unconfirmed OffsetCommit requests. No producer
// epoch fences one, so it can overwrite a later transaction's offsets.
type InDoubt struct{ since atomic.Pointer[time.Time] }

// OnBrokerE2E implements kgo.HookBrokerE2E. It also sees attempts that kgo retries.
func (d *InDoubt) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	if key == kmsg.OffsetCommit.Int16() && e2e.Err() != nil {
		d.since.Store(new(time.Now()))
	}
}

// Observe records the result of an OffsetCommit.
func (d *InDoubt) Observe(err error) {
	if err != nil && !isFencedByGroup(err) {
		d.since.Store(new(time.Now()))
	}
}

// Active reports whether the group's offsets may differ from the confirmed ones.
func (d *InDoubt) Active() bool {
	since := d.since.Load()
	return since != nil && time.Since(*since) < maxRequestDelay
}
