package share

import (
	"maps"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
)

// ackType is an acknowledge type of KIP-932.
type ackType int8

const (
	gap     ackType = 0 // the offset has no record
	accept  ackType = 1
	release ackType = 2 // the record is to be delivered again
)

// defaultLimit is that of the Java client.
var defaultLimit = harness.ShareLimit{Records: 500}

// member reads a queue.
type member struct {
	*harness.ShareMember
	q     *queue
	limit harness.ShareLimit
	// held has an entry for each acquired offset that is not acknowledged. It is true for a record.
	held   map[int64]bool
	broker int32 // of the latest response
}

// join syncs the queue, and adds a member.
func (q *queue) join() *member {
	q.sync()
	return &member{ShareMember: q.group.Join(q.Partition), q: q, limit: defaultLimit, held: map[int64]bool{}}
}

// fetch sends one ShareFetch and checks the response.
func (m *member) fetch() harness.ShareFetchResult {
	result := m.Fetch(m.limit)
	maps.Copy(m.held, m.q.check(&result))
	m.broker = result.Broker
	return result
}

// acknowledge acknowledges all held offsets.
func (m *member) acknowledge(as ackType) {
	var acks []harness.Acknowledgement
	for _, offset := range slices.Sorted(maps.Keys(m.held)) {
		if len(acks) == 0 || acks[len(acks)-1].LastOffset != offset-1 {
			acks = append(acks, harness.Acknowledgement{FirstOffset: offset})
		}
		kind := gap
		if m.held[offset] {
			kind = as
		}
		last := &acks[len(acks)-1]
		last.LastOffset = offset
		last.AcknowledgeTypes = append(last.AcknowledgeTypes, int8(kind))
	}
	if len(acks) > 0 {
		m.Acknowledge(acks)
	}
	if as == release {
		m.abandon()
	}
	clear(m.held)
}

// abandon forgets the held records, which the broker must then deliver again.
func (m *member) abandon() {
	for offset := range m.held {
		delete(m.q.received, offset)
	}
	clear(m.held)
}

// acquire fetches until a missing record arrives, if there is one. It calls handle after each response.
func (m *member) acquire(handle func()) {
	q := m.q
	timeout := q.t.Scale(harness.SettleTimeout) + q.lockWait
	deadline := time.Now().Add(timeout)
	missing := q.missing()
	var lastSent time.Time
	for fetches := 0; len(missing) > 0 && len(q.missing()) >= len(missing); fetches++ {
		// A broker may need a request for each aborted batch, however slow those are.
		if lastSent.After(deadline) && fetches > q.want.Log.Search(missing[0]) {
			q.failStalled(timeout)
		}
		lastSent = time.Now()
		result := m.fetch()
		deadline = deadline.Add(result.Throttled)
		handle()
		if len(result.AcquiredRecords) > 0 && result.ErrorCode == 0 {
			continue
		}
		q.t.Sleep(harness.PollInterval, "a record") // an error returns at once
		if q.compacted {
			q.sync()
		}
	}
}

// emptyResponses is the number of responses without an offset that end a read.
const emptyResponses = 2

// acquireAll acquires all missing records, and then the offsets after them, which may be hidden ones.
func (m *member) acquireAll(handle func()) {
	for len(m.q.missing()) > 0 {
		m.acquire(handle)
	}
	empty := 0
	for range emptyResponses + m.q.want.Log.End - m.q.want.LastOffset() {
		if len(m.fetch().AcquiredRecords) == 0 {
			empty++
		}
		handle()
		if empty == emptyResponses {
			return
		}
	}
}

// hold acquires everything, and acknowledges nothing.
func (m *member) hold() { m.acquireAll(func() {}) }

// drain acquires everything, and accepts each response.
func (m *member) drain() { m.acquireAll(m.accept) }

func (m *member) accept() { m.acknowledge(accept) }

// ReadBatchByBatch creates a partition, which prepare fills, and checks a share group that reads it
// with one batch in each response. It returns the broker of the last response.
func ReadBatchByBatch(t *harness.T, topicConfigs []string, prepare func(*harness.ExpectedLog)) int32 {
	q := newQueue(t, queueOptions{topicConfigs: topicConfigs})
	prepare(q.ExpectedLog)
	m := q.join()
	m.limit.Bytes = 1
	m.drain()
	return m.broker
}
