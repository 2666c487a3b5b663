package statemachine

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// This file has the steps of the bulk machine's truncation cases.

// truncate has an election while ranges are in flight.
func (m *bulkMachine) truncate(n int) {
	m.electLeader(n)
	m.reachNewLog()
}

// truncateUnderCache has the consumer learn of the election from Metadata, while the application
// is busy and no request for a range can fail.
func (m *bulkMachine) truncateUnderCache(n int) {
	m.fillCache()
	m.electLeader(n)
	m.refreshMetadata()
	m.reachNewLog()
}

// truncateAfterSeek pauses the partition and seeks into the cached ranges. That offset has no
// epoch to validate, so only the seek keeps the lost log from being delivered.
func (m *bulkMachine) truncateAfterSeek(n int) {
	m.fillCache()
	paused := map[string][]int32{rctest.Topic: {rctest.BulkBacklog}}
	m.consumer.PauseFetchPartitions(paused)
	m.seek(m.next + 3*m.rangeRecords)
	m.electLeader(n)
	m.refreshMetadata()
	m.consumer.ResumeFetchPartitions(paused)
	m.poll(1)
	if want := m.broker.History.EpochAt(m.next - 1); m.lastEpoch != want {
		m.fail("a record of a lost log was delivered after a seek", "epoch %d instead of %d", m.lastEpoch, want)
	}
	m.reachNewLog()
}

func (m *bulkMachine) fillCache() {
	m.consume(2 * m.rangeRecords)
	time.Sleep(10 * m.shape.RoundTrip)
}

func (m *bulkMachine) refreshMetadata() {
	m.consumer.ForceMetadataRefresh()
	time.Sleep(time.Second)
}

func (m *bulkMachine) reachNewLog() {
	history := m.broker.History
	for limit := m.delivered + 50*m.rangeRecords; m.violation == "" && m.lastEpoch != history.Epoch(); {
		m.poll(0)
		if m.delivered > limit {
			m.fail("progress: the new log is not delivered", "the last record has epoch %d", m.lastEpoch)
		}
	}
}

// truncateTwice has a second election before the consumer has recovered from the first.
func (m *bulkMachine) truncateTwice(n int) {
	m.electLeader(n / 3)
	m.poll(n % 3)
	m.truncate(n)
}

// electLeader rewrites the log from an offset between two ranges before the position and seven
// after it.
func (m *bulkMachine) electLeader(n int) {
	offset := max(rctest.BulkBatchRecords, m.next+int64(n%36-8)*m.rangeRecords/4)
	m.addTrace("the log is truncated at %d", offset)
	m.broker.Truncate(offset)
}
