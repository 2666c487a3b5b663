package txncommit

import (
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// requestCounts is a kgo hook that counts the requests of one transaction, including those
// that kgo repeats.
//
// kgo's results do not say what it sent. EndTransaction returns nil both after a commit and
// after it skipped a transaction that it took for empty. It returns the same error whether
// the first EndTxn was refused, or a repeated one after the first had committed. The counts
// tell these cases apart.
type requestCounts struct {
	endTxnSent      atomic.Int32
	addsSent        atomic.Int32 // AddPartitionsToTxn and AddOffsetsToTxn
	offsetResponses atomic.Int32 // TxnOffsetCommit
}

// OnBrokerWrite implements kgo.HookBrokerWrite. It also counts a failed write, which may
// still arrive.
func (c *requestCounts) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	switch kmsg.Key(key) {
	case kmsg.EndTxn:
		c.endTxnSent.Add(1)
	case kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn:
		c.addsSent.Add(1)
	default:
	}
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (c *requestCounts) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == kmsg.TxnOffsetCommit.Int16() && err == nil {
		c.offsetResponses.Add(1)
	}
}

// beginTransaction starts the counts of a new transaction.
func (c *requestCounts) beginTransaction() {
	c.endTxnSent.Store(0)
	c.addsSent.Store(0)
}

// forgetOwnRequests discounts the requests for offsets that this package has sent, so that
// only kgo's follow.
func (c *requestCounts) forgetOwnRequests() {
	c.addsSent.Store(0)
	c.offsetResponses.Store(0)
}
