package statemachine

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// This file has the steps and limits of the bulk machine's cost cases.

const (
	// The bytes that a consumer may fetch beyond those that it delivers:
	bulkOverlapShare  = 0.1             // of the delivered bytes
	bulkWindowBytes   = 40 * rctest.MiB // once: what runs may drop before they must earn more, and what is buffered
	bulkBytesPerRetry = 3 * rctest.MiB

	// bulkOrdinaryConnections is the most that a consumer needs without read-ahead: one to the
	// seed, and two to the broker.
	bulkOrdinaryConnections = 3
	bulkExtraConnections    = 8
)

func (m *bulkMachine) checkCost() {
	traffic := m.link.Traffic()
	delivered := m.delivered * int64(len(m.broker.Batch)) / rctest.BulkBatchRecords
	limit := int64((1+bulkOverlapShare)*float64(delivered)) + bulkWindowBytes + m.seeks*bulkBytesPerRetry
	if traffic.ResponseBytes > limit {
		m.fail("cost: too many bytes were fetched", "%d KiB were delivered, the limit is %d KiB", delivered>>10, limit>>10)
	}
	if traffic.MaxOpen > bulkOrdinaryConnections+bulkExtraConnections {
		m.fail("cost: too many connections", "%d were open at once", traffic.MaxOpen)
	}
	if n := mostPerMinute(m.dials.All()); n > bulkOrdinaryConnections+smLoginsPerConnection*bulkExtraConnections {
		m.fail("cost: too many logins", "%d in a minute", n)
	}
}

// retry is a handler that keeps failing, and seeks back to the first record of its attempt.
// For an odd n, it backs off in between.
func (m *bulkMachine) retry(n int) {
	const retries = 8
	failed, records := m.next, []int64{1, 1, m.rangeRecords, 2 * m.rangeRecords}[n/2%4]
	m.addTrace("the handler fails %d times after %d records", retries, records)
	for range retries {
		m.consume(records)
		time.Sleep(time.Duration(n%2) * 300 * time.Millisecond)
		m.seek(failed)
	}
}

func (m *bulkMachine) writeLiveToFastHandler(int) { m.writeLive(0, 0) }

// writeLiveToSlowHandler first lets the buffer fill, for up to five seconds.
func (m *bulkMachine) writeLiveToSlowHandler(n int) {
	const records, work = 5, 50 * time.Millisecond
	m.addTrace("the handler slows down")
	for range 20 + n {
		m.poll(records)
		time.Sleep(work)
	}
	m.writeLive(records, work)
}

// writeLive measures the wait of a live record, with a handler that works after each poll. The
// record may wait for the response in flight and for the handler, and needs a response of its
// own. With kgo's sizes, each has one mebibyte of the backlog.
func (m *bulkMachine) writeLive(records int, work time.Duration) {
	limit := 3*m.shape.RoundTrip + 2*work
	if m.shape.Bandwidth > 0 {
		limit += 3 * rctest.MiB * time.Second / time.Duration(m.shape.Bandwidth)
	}
	m.addTrace("a live record is written")
	offset, began := m.live, time.Now()
	m.broker.WriteLive(offset)
	m.poll(records)
	for m.violation == "" && m.live == offset && time.Since(began) < smStallTime {
		time.Sleep(work)
		m.poll(records)
	}
	if waited := time.Since(began); waited > limit {
		m.fail("cost: a live record waited for a backlog", "it waited for %v, the limit is %v", waited, limit)
	}
}

// readInBursts is a handler that stalls between its polls for long enough to end a run.
func (m *bulkMachine) readInBursts(n int) {
	m.addTrace("the handler reads in bursts")
	for range 4 {
		m.consume(12 * m.rangeRecords)
		time.Sleep(time.Duration(6+n%3) * time.Second)
	}
}

// stopPolling requires that an application which takes nothing loses its extra connections.
func (m *bulkMachine) stopPolling(int) {
	m.addTrace("the application stops polling")
	time.Sleep(smRecoveryTime + rctest.AheadIdleTime)
	if open := m.link.Traffic().Open; open > bulkOrdinaryConnections {
		m.fail("cost: an idle consumer keeps its connections", "%d are open", open)
	}
}
