package txncommit

import (
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// rejections makes kgo fail records that must not be produced.
//
// The application expects kgo's hooks for every record, and promises that run one at a
// time, so a rejected record must pass through kgo too. kgo has no call for that, but it
// fails a record whose topic is empty after the OnProduceRecordBuffered hooks, without
// buffering it. The last such hook therefore blanks the topic, and the first
// OnProduceRecordUnbuffered hook restores it. The application never sees the blank.
type rejections struct {
	some atomic.Bool // records is not empty; spares other records the lock

	mu      sync.Mutex
	records map[*kgo.Record]rejection // from add until restoreTopic
}

type rejection struct {
	err   error
	topic string // set by blankTopic
}

// add marks a record before it is passed to kgo.
func (rs *rejections) add(r *kgo.Record, err error) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.records == nil {
		rs.records = make(map[*kgo.Record]rejection)
	}
	rs.records[r] = rejection{err: err}
	rs.some.Store(true)
}

// blankTopic blanks the topic of a rejected record, and reports whether r is one. kgo has
// applied the default topic by then.
func (rs *rejections) blankTopic(r *kgo.Record) bool {
	if !rs.some.Load() {
		return false
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	found, ok := rs.records[r]
	if !ok {
		return false
	}
	rs.records[r] = rejection{err: found.err, topic: r.Topic}
	r.Topic = ""
	return true
}

// restoreTopic undoes blankTopic and returns the cause, or nil if r was not rejected.
func (rs *rejections) restoreTopic(r *kgo.Record) error {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	found, ok := rs.records[r]
	if !ok {
		return nil
	}
	r.Topic = found.topic
	delete(rs.records, r)
	rs.some.Store(len(rs.records) > 0)
	return found.err
}
