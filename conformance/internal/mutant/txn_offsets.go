package mutant

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// txnOffsetMutants mishandle transactional offset commits.
var txnOffsetMutants = []Mutant{
	{Number: 28, Name: "pending offset visible", Kills: []string{"O-01", "O-03"}, NewFault: func() Fault {
		return onOffsetFetch(func(tracker *offsetTracker, o fetchedOffset) {
			if pending, ok := tracker.pendingOffset(o.key); ok {
				o.set(pending)
			}
		})
	}},
	{Number: 29, Name: "RequireStable ignored", Kills: []string{"O-01", "O-03"}, NewFault: func() Fault {
		return Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Request: func(c *Call) { c.Request.(*kmsg.OffsetFetchRequest).RequireStable = false }}
	}},
	{Number: 219, Name: "only the first transactional offset commit takes effect", Kills: []string{"O-09"}, TimeoutScale: 0.3, NewFault: func() Fault {
		return onOffsetFetch(func(tracker *offsetTracker, o fetchedOffset) {
			if first, ok := tracker.first[o.key]; ok && !o.failed() {
				o.set(first)
			}
		})
	}},
	{Number: 220, Name: "offsets of committed transactions lost", Kills: []string{"O-02", "O-08", "O-09"}, TimeoutScale: 0.3, NewFault: func() Fault {
		return onOffsetFetch(func(tracker *offsetTracker, o fetchedOffset) {
			if !o.failed() {
				o.set(tracker.nonTxnOffset(o.key))
			}
		})
	}},
	{Number: 221, Name: "offsets of aborted transactions kept", Kills: []string{"O-02", "O-08"}, NewFault: func() Fault {
		return leakOffsets(func(e txnResult) bool { return e == aborted })
	}},
	{Number: 222, Name: "pending first offset reported as absent instead of unstable", Kills: []string{"O-03"}, NewFault: func() Fault {
		return onOffsetFetch(func(tracker *offsetTracker, o fetchedOffset) {
			if tracker.nonTxnOffset(o.key) == noOffset && *o.code == kerr.UnstableOffsetCommit.Code {
				o.set(noOffset)
			}
		})
	}},
	{Number: 223, Name: "one pending offset makes the others unstable", Kills: []string{"O-04"}, NewFault: spreadUnstable},
	{Number: 224, Name: "offset stays pending forever", Kills: []string{"O-05"}, TimeoutScale: 0.2, NewFault: func() Fault {
		return rewriteTimeout(func(int32) int32 { return 600_000 })
	}},
	{Number: 225, Name: "every second OffsetFetch returns the transaction's offset", Kills: []string{"O-06"}, NewFault: func() Fault {
		n := 0
		return onOffsetFetch(func(tracker *offsetTracker, o fetchedOffset) {
			if offset, ok := tracker.committed[o.key]; ok && !o.failed() {
				n++
				if n%2 == 0 {
					o.set(offset)
				}
			}
		})
	}},
	{Number: 226, Name: "TxnOffsetCommit ignores group membership", Kills: []string{"O-07"}, NewFault: ignoreMembership},
	{Number: 227, Name: "offsets of fenced transactions kept", Kills: []string{"O-08"}, NewFault: func() Fault {
		return leakOffsets(func(e txnResult) bool { return e == fenced })
	}},
	{Number: 228, Name: "output of aborted transactions visible", Kills: []string{"O-08"}, NewFault: func() Fault {
		return onCommitted(func(f fetchPartition) { f.AbortedTransactions = nil })
	}},
	{Number: 229, Name: "output of open transactions visible", Kills: []string{"O-08"}, NewFault: exposeOpenTxns},
}

// noOffset means that the group has no committed offset for a partition.
const noOffset = -1

// groupPartition is the key of a committed offset.
type groupPartition struct {
	group, topic string
	partition    int32
}

type txnResult int8

const (
	committed txnResult = iota
	aborted
	fenced
)

// offsetTracker tracks the offset commits that pass through the proxy.
type offsetTracker struct {
	nonTxn    map[groupPartition]int64            // latest offset from OffsetCommit
	committed map[groupPartition]int64            // latest offset from a committed transaction
	first     map[groupPartition]int64            // first offset from a committed transaction
	pending   map[string]map[groupPartition]int64 // offsets in open transactions, by transactional ID
	// leaked holds the offsets of aborted or fenced transactions selected by
	// shouldLeak, until a later commit replaces them.
	leaked     map[groupPartition]int64
	shouldLeak func(txnResult) bool
}

// offsetKeys lists the APIs that an offsetTracker observes.
var offsetKeys = []kmsg.Key{kmsg.OffsetCommit, kmsg.TxnOffsetCommit, kmsg.InitProducerID, kmsg.EndTxn, kmsg.OffsetFetch}

func newOffsetTracker() *offsetTracker {
	return &offsetTracker{
		nonTxn: map[groupPartition]int64{}, committed: map[groupPartition]int64{}, first: map[groupPartition]int64{},
		pending: map[string]map[groupPartition]int64{}, leaked: map[groupPartition]int64{},
		shouldLeak: func(txnResult) bool { return false },
	}
}

// onOffsetFetch mutates OffsetFetch responses based on earlier commits.
func onOffsetFetch(mutate func(*offsetTracker, fetchedOffset)) Fault {
	return newOffsetTracker().fault(mutate)
}

// leakOffsets makes OffsetFetch return the offsets of the aborted or fenced
// transactions that shouldLeak selects.
func leakOffsets(shouldLeak func(txnResult) bool) Fault {
	tracker := newOffsetTracker()
	tracker.shouldLeak = shouldLeak
	return tracker.fault(func(tracker *offsetTracker, o fetchedOffset) {
		if offset, ok := tracker.leaked[o.key]; ok && !o.failed() {
			o.set(offset)
		}
	})
}

func (tracker *offsetTracker) fault(mutate func(*offsetTracker, fetchedOffset)) Fault {
	return Fault{Keys: offsetKeys, Response: func(c *Call) {
		tracker.observe(c)
		eachOffset(c, func(o fetchedOffset) { mutate(tracker, o) })
	}}
}

func (tracker *offsetTracker) observe(c *Call) {
	switch req := c.Request.(type) {
	case *kmsg.OffsetCommitRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				key := groupPartition{req.Group, t.Topic, p.Partition}
				tracker.nonTxn[key] = p.Offset
				delete(tracker.leaked, key)
			}
		}
	case *kmsg.TxnOffsetCommitRequest:
		if tracker.pending[req.TransactionalID] == nil {
			tracker.pending[req.TransactionalID] = map[groupPartition]int64{}
		}
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				tracker.pending[req.TransactionalID][groupPartition{req.Group, t.Topic, p.Partition}] = p.Offset
			}
		}
	case *kmsg.InitProducerIDRequest:
		if req.TransactionalID != nil && c.Response.(*kmsg.InitProducerIDResponse).ErrorCode == 0 {
			tracker.endTxn(*req.TransactionalID, fenced)
		}
	case *kmsg.EndTxnRequest:
		if c.Response.(*kmsg.EndTxnResponse).ErrorCode == 0 {
			result := aborted
			if req.Commit {
				result = committed
			}
			tracker.endTxn(req.TransactionalID, result)
		}
	}
}

func (tracker *offsetTracker) endTxn(txnID string, result txnResult) {
	for key, offset := range tracker.pending[txnID] {
		switch {
		case result == committed:
			if _, ok := tracker.first[key]; !ok {
				tracker.first[key] = offset
			}
			tracker.committed[key] = offset
			delete(tracker.leaked, key)
		case tracker.shouldLeak(result):
			tracker.leaked[key] = offset
		}
	}
	delete(tracker.pending, txnID)
}

func (tracker *offsetTracker) nonTxnOffset(key groupPartition) int64 {
	if offset, ok := tracker.nonTxn[key]; ok {
		return offset
	}
	return noOffset
}

func (tracker *offsetTracker) pendingOffset(key groupPartition) (int64, bool) {
	for _, offsets := range tracker.pending {
		if offset, ok := offsets[key]; ok {
			return offset, true
		}
	}
	return 0, false
}

// fetchedOffset is one partition of an OffsetFetch response.
type fetchedOffset struct {
	key    groupPartition
	offset *int64
	code   *int16
}

func (o fetchedOffset) failed() bool { return *o.code != 0 }

// set sets the offset and clears the error code.
func (o fetchedOffset) set(offset int64) {
	*o.offset = offset
	*o.code = 0
}

// eachOffset calls fn for every partition of an OffsetFetch response.
func eachOffset(c *Call, fn func(fetchedOffset)) {
	resp, ok := c.Response.(*kmsg.OffsetFetchResponse)
	if !ok {
		return
	}
	for i := range resp.Topics {
		t := &resp.Topics[i]
		for k := range t.Partitions {
			p := &t.Partitions[k]
			fn(fetchedOffset{groupPartition{c.Request.(*kmsg.OffsetFetchRequest).Group, t.Topic, p.Partition}, &p.Offset, &p.ErrorCode})
		}
	}
	for g := range resp.Groups {
		for i := range resp.Groups[g].Topics {
			t := &resp.Groups[g].Topics[i]
			for k := range t.Partitions {
				p := &t.Partitions[k]
				fn(fetchedOffset{groupPartition{resp.Groups[g].Group, t.Topic, p.Partition}, &p.Offset, &p.ErrorCode})
			}
		}
	}
}

// spreadUnstable returns UNSTABLE_OFFSET_COMMIT for all partitions if any has it.
func spreadUnstable() Fault {
	return Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Response: func(c *Call) {
		unstable := false
		eachOffset(c, func(o fetchedOffset) { unstable = unstable || *o.code == kerr.UnstableOffsetCommit.Code })
		eachOffset(c, func(o fetchedOffset) {
			if unstable {
				*o.offset = noOffset
				*o.code = kerr.UnstableOffsetCommit.Code
			}
		})
	}}
}

// ignoreMembership clears group membership errors in TxnOffsetCommit responses.
func ignoreMembership() Fault {
	return Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit}, Response: func(c *Call) {
		topics := c.Response.(*kmsg.TxnOffsetCommitResponse).Topics
		for i := range topics {
			for k := range topics[i].Partitions {
				switch p := &topics[i].Partitions[k]; p.ErrorCode {
				case kerr.IllegalGeneration.Code, kerr.UnknownMemberID.Code, kerr.FencedInstanceID.Code:
					p.ErrorCode = 0
				}
			}
		}
	}}
}
