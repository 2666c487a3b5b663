package rcworker

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/progress"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// This file erases the descriptions that a worker without Config.IsolateKeys inherits. It may repeat a key's
// earlier records and not its later ones, which a next owner with the option must then not skip.

func (m *marker) holdForErasureLocked(p *tracker.Partition, metadata string, _ int64) {
	if progress.IsDescription(metadata) {
		m.erasures[p] = nil
		m.w.tracker.Hold(p, true)
	}
}

// scheduleErasureLocked takes the first record of a poll. The erasure is an ordinary commit up to the
// assignment's first record, so the consumer checks its ownership and its log, and later commits can follow a rewind.
func (m *marker) scheduleErasureLocked(p *tracker.Partition, first *kgo.Record) {
	if before, held := m.erasures[p]; held && before == nil {
		m.erasures[p] = &kgo.Record{Topic: first.Topic, Partition: p.Key().Partition, Offset: first.Offset - 1, LeaderEpoch: first.LeaderEpoch}
		signal(m.erasureDue)
	}
}

// eraseDescriptions retries until ctx is done. Meanwhile the other partitions go on.
func (m *marker) eraseDescriptions(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.erasureDue:
		}
		var errs []error
		for _, partitions := range m.dueErasures() {
			errs = append(errs, m.erase(ctx, partitions))
		}
		if err := errors.Join(errs...); err != nil && ctx.Err() == nil {
			m.w.log.warn("partitions wait for a commit that erases the metadata of IsolateKeys", "err", err)
			contexts.Sleep(ctx, commitBackoff)
			signal(m.erasureDue)
		}
	}
}

// dueErasures groups them by topic, because a commit returns only its first error.
func (m *marker) dueErasures() map[string]map[*tracker.Partition]*kgo.Record {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	due := make(map[string]map[*tracker.Partition]*kgo.Record)
	for p, before := range m.erasures {
		if before == nil {
			continue
		}
		if due[before.Topic] == nil {
			due[before.Topic] = make(map[*tracker.Partition]*kgo.Record)
		}
		due[before.Topic][p] = before
	}
	return due
}

func (m *marker) erase(ctx context.Context, partitions map[*tracker.Partition]*kgo.Record) error {
	w := m.w
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err := w.consumer.CommitRecords(ctx, slices.Collect(maps.Values(partitions))...)
	if err != nil && !errors.Is(err, kerr.UnknownTopicID) { // a deleted topic has no commits
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for p := range partitions {
		delete(m.erasures, p)
		w.tracker.Hold(p, false)
	}
	w.useRoomLocked()
	return nil
}
