package rcpostgres

import (
	"context"
	"time"

	"example.com/readcommitted/rcconsumer"
)

// This file does the work that no write would do on a quiet partition.

const (
	checkInterval = 2 * time.Second
	// stopTimeout bounds the last advance, which is within the time that the worker has to leave its group.
	stopTimeout = time.Second
)

// check notices that the database has gone back, ends frozen transactions, and advances idle rows.
func (m *member) check(ctx context.Context) {
	expected := make(map[partition]int64) // before the read, so that a concurrent write raises no alarm
	for _, a := range m.assignments() {
		expected[a.partition] = a.expected.Load()
	}
	var stored map[partition]row
	var frozen []int32
	if err := m.maintain(ctx, func(ctx context.Context, tx transaction) (err error) {
		if stored, err = m.readRows(ctx, tx); err == nil {
			frozen, err = m.findFrozen(ctx, tx)
		}
		return err
	}); err != nil {
		m.stopAtMissingGrant(err)
		return
	}

	for p, next := range expected {
		if stored[p].Next < next {
			// A quiet partition has no write that would notice this. Its lost results would stay missing until its next
			// record, and retention could delete their records first.
			m.invalidate(errWentBack)
		}
	}
	for _, pid := range frozen {
		m.endFrozen(ctx, pid)
	}
	m.advanceIdle(ctx, stored, func() (lags []rcconsumer.PartitionLag) {
		for _, p := range m.consumer.Metrics().Partitions { // unlike Lag, it causes no further Fetch requests
			lags = append(lags, p.PartitionLag)
		}
		return lags
	})
}

func (m *member) stopAtMissingGrant(err error) {
	if isMissingGrant(err) {
		m.invalidate(err)
	}
}

func (m *member) advanceAtStop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	m.advanceIdle(ctx, nil, m.consumer.Lag) // Metrics omits revoked partitions
}

// advanceIdle moves rows over trailing markers and aborted records. Otherwise their expiry would look like a loss. It also
// adds missing rows and topic IDs. stored only spares the rows that need no change.
//
// The position counts only if every record that polls have returned is stored. The group's commit proves nothing, because
// it can be from before the database went back. The expected offset stays, so losing an advance needs no restart.
func (m *member) advanceIdle(ctx context.Context, stored map[partition]row, readPositions func() []rcconsumer.PartitionLag) {
	assignments := m.assignments()
	positions := make(map[partition]rcconsumer.Position)
	for _, lag := range readPositions() {
		positions[partition{lag.Topic, lag.Partition}] = lag.Position
	}
	polled := m.consumer.Stats() // after the positions, so that it counts every record before them

	var advances []advance
	for _, a := range assignments {
		pos, hasPosition := positions[a.partition]
		stats, hasStats := polled[a.Topic][a.ID]
		r, hasRow := stored[a.partition]
		isCurrent := hasRow && r.Next >= pos.Next && r.TopicID == a.topicID
		// After a rebalance meanwhile, the position could be of another assignment. A partition that is being written
		// needs no advance, and waiting for its lock would delay the check of all others.
		if !hasPosition || !hasStats || isCurrent || m.assignmentOf(a.partition) != a || !a.mu.TryLock() {
			continue
		}
		if a.stored != stats.DeliveredRecords || pos.Next < max(0, a.expected.Load()) {
			// A polled record still waits in the worker, and the advance would skip it. Or the position is unknown or older
			// than the latest write, and so says nothing about the offsets after that.
			a.mu.Unlock()
			continue
		}
		defer a.mu.Unlock() // under serializable, a concurrent write of the row would fail
		advances = append(advances, advance{row{a.partition, pos.Next, pos.NextEpoch, a.topicID}, a.expected.Load()})
	}
	// An invalid member's positions may be of a changed log, and must not move a row that an operator has to repair.
	if len(advances) > 0 && m.valid.Err() == nil {
		m.stopAtMissingGrant(m.maintain(ctx, func(ctx context.Context, tx transaction) error { return m.advanceRows(ctx, tx, advances) }))
	}
}
