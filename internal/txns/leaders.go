package txns

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
)

// query selects open transactions.
type query struct {
	scope    []TopicPartition // nil for the whole cluster
	all      bool             // include transactions that do not hold an LSO
	behind   bool             // like all, but only in partitions with held-back offsets
	progress func(done, total int)
}

// observe returns the leaders' open transactions, sorted and without verdicts.
func (in *Inspector) observe(ctx context.Context, q query) ([]Finding, error) {
	found, err := in.observeOnce(ctx, q)
	retriable := func(f Finding) bool { return broker.IsRetriable(f.err) }
	for range maxAttempts - 1 {
		q.scope = partitionsOf(found, retriable)
		q.progress = nil
		if len(q.scope) == 0 || !contexts.Sleep(ctx, retryBackoff) {
			break
		}
		if again, err := in.observeOnce(ctx, q); err == nil {
			found = append(slices.DeleteFunc(found, retriable), again...)
		}
	}
	slices.SortFunc(found, compareFindings)
	return found, err
}

func partitionsOf(found []Finding, keep func(Finding) bool) (scope []TopicPartition) {
	for _, f := range found {
		if keep(f) {
			scope = append(scope, f.TopicPartition)
		}
	}
	return scope
}

func (in *Inspector) observeOnce(ctx context.Context, q query) ([]Finding, error) {
	meta, err := in.metadata(ctx, q.scope)
	if err != nil {
		return nil, err
	}
	led, failed := groupByLeader(meta, q.scope)
	var mu sync.Mutex
	var done, total int
	for _, partitions := range led {
		total += len(partitions)
	}
	found, err := eachBroker(slices.Collect(maps.Keys(led)), func(id int32) (found []Finding, _ error) {
		l := &leader{id: id, send: in.node(id)}
		for batch := range slices.Chunk(led[id], batchSize) {
			found = append(found, l.openTransactions(ctx, batch, q)...)
			mu.Lock()
			done += len(batch)
			if q.progress != nil {
				q.progress(done, total)
			}
			mu.Unlock()
		}
		return found, nil
	})
	return append(found, failed...), err
}

// leader queries one broker about its partitions.
type leader struct {
	id   int32
	send kmsg.Requestor
	down error // fails later requests, so that a dead broker costs one timeout
}

func (l *leader) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if l.down != nil {
		return nil, l.down
	}
	resp, err := l.send.Request(ctx, req)
	if !errors.Is(err, errUnsupported) {
		l.down = err
	}
	return resp, err
}

// openTransactions always sends ListOffsets, which only the leader serves. A
// lagging follower would serve DescribeProducers.
func (l *leader) openTransactions(ctx context.Context, batch []ledPartition, q query) (found []Finding) {
	// In this order, a write between the requests cannot look like held-back data.
	highWatermarks := l.endOffsets(ctx, batch, broker.ReadUncommitted)
	lsos := l.endOffsets(ctx, batch, broker.ReadCommitted)
	var candidates []Finding
	for i, p := range batch {
		f := newFinding(p.TopicPartition, l.id)
		if err := cmp.Or(highWatermarks[i].Err, lsos[i].Err); err != nil {
			found = append(found, f.failed(wrap(kmsg.ListOffsets, l.id, err)))
			continue
		}
		f.LastStableOffset = lsos[i].Offset
		f.HighWatermark = max(highWatermarks[i].Offset, f.LastStableOffset)
		if q.all || f.HeldBack() > 0 {
			candidates = append(candidates, f)
		}
	}
	if len(candidates) == 0 {
		return found
	}
	described, err := l.producers(ctx, candidates)
	for _, f := range candidates {
		producers, ok := described[f.TopicPartition]
		if !ok {
			producers.err = cmp.Or(err, broker.ErrOmitted)
		}
		found = appendOpen(found, f, producers, q.all || q.behind)
	}
	return found
}

// partitionProducers is one partition of a DescribeProducers response.
type partitionProducers struct {
	active []kmsg.DescribeProducersResponseTopicPartitionActiveProducer // empty if err is set
	err    error
}

// appendOpen appends the open transactions of a partition. A held-back partition
// always gets a finding.
func appendOpen(found []Finding, partition Finding, producers partitionProducers, all bool) []Finding {
	explained := partition.HeldBack() == 0
	slices.SortFunc(producers.active, func(a, b kmsg.DescribeProducersResponseTopicPartitionActiveProducer) int {
		return cmp.Compare(a.CurrentTxnStartOffset, b.CurrentTxnStartOffset)
	})
	for _, p := range producers.active {
		f := partition
		f.ProducerID = p.ProducerID
		f.ProducerEpoch = int16(p.ProducerEpoch)
		f.StartOffset = p.CurrentTxnStartOffset
		f.LastTimestamp = p.LastTimestamp
		f.CoordinatorEpoch = p.CoordinatorEpoch
		f.lastSequence = p.LastSequence
		firstBlocker := f.holdsLSO() && !explained
		if f.StartOffset >= 0 && (all || firstBlocker) {
			found = append(found, f)
			explained = explained || f.holdsLSO()
		}
	}
	switch {
	case explained:
		return found
	case producers.err != nil:
		return append(found, partition.failed(wrap(kmsg.DescribeProducers, partition.Leader, producers.err)))
	}
	partition.Reason = "the leader lists no open transaction at the LSO; its marker may be unreplicated, so check the in-sync replicas"
	return append(found, partition)
}

// endOffsets returns a result for each partition, in the same order.
func (l *leader) endOffsets(ctx context.Context, batch []ledPartition, isolation int8) []broker.ListedOffset {
	queries := make([]broker.OffsetQuery, len(batch))
	for i, p := range batch {
		queries[i] = broker.OffsetQuery{TopicPartition: broker.TopicPartition(p.TopicPartition), LeaderEpoch: p.leaderEpoch, Timestamp: broker.Latest}
	}
	listed, _, _ := broker.ListOffsets(ctx, l, isolation, queries) // each result has the request's error
	return listed
}

// lastStableOffset returns the LSO of a partition, from its current leader.
func (in *Inspector) lastStableOffset(ctx context.Context, tp TopicPartition) (int64, error) {
	for attempt := 1; ; attempt++ {
		lso, err := in.lastStableOffsetOnce(ctx, tp)
		if !broker.IsRetriable(err) || attempt == maxAttempts || !contexts.Sleep(ctx, retryBackoff) {
			return lso, err
		}
	}
}

func (in *Inspector) lastStableOffsetOnce(ctx context.Context, tp TopicPartition) (int64, error) {
	scope := []TopicPartition{tp}
	cluster, err := in.metadata(ctx, scope)
	if err != nil {
		return -1, err
	}
	led, failed := groupByLeader(cluster, scope)
	for id, batch := range led { // there is at most one
		l := leader{id: id, send: in.node(id)}
		lso := l.endOffsets(ctx, batch, broker.ReadCommitted)[0]
		return lso.Offset, wrap(kmsg.ListOffsets, id, lso.Err)
	}
	return -1, failed[0].err
}

func (l *leader) producers(ctx context.Context, batch []Finding) (map[TopicPartition]partitionProducers, error) {
	req := kmsg.NewPtrDescribeProducersRequest()
	for i, f := range batch {
		if i == 0 || f.Topic != batch[i-1].Topic {
			req.Topics = append(req.Topics, kmsg.DescribeProducersRequestTopic{Topic: f.Topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, f.Partition)
	}
	resp, err := req.RequestWith(ctx, l)
	if err != nil {
		return nil, err
	}
	described := make(map[TopicPartition]partitionProducers, len(batch))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			producers := partitionProducers{err: kerr.ErrorForCode(p.ErrorCode)}
			if producers.err == nil {
				producers.active = p.ActiveProducers
			}
			described[TopicPartition{t.Topic, p.Partition}] = producers
		}
	}
	return described, nil
}
