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
)

// The isolation levels of ListOffsets.
const readUncommitted, readCommitted = 0, 1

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
	retriable := func(f Finding) bool { return kerr.IsRetriable(f.err) }
	for range maxAttempts - 1 {
		q.scope, q.progress = partitionsOf(found, retriable), nil
		if len(q.scope) == 0 || !sleep(ctx, retryBackoff) {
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
		l := &leader{id: id, send: in.broker(id)}
		for batch := range slices.Chunk(led[id], batchSize) {
			found = append(found, l.openTransactions(ctx, batch, q)...)
			mu.Lock()
			if done += len(batch); q.progress != nil {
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
	send bounded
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
func (l *leader) openTransactions(ctx context.Context, batch []TopicPartition, q query) (found []Finding) {
	// In this order, a write between the requests cannot look like held-back data.
	highWatermarks, lsos := l.endOffsets(ctx, batch, readUncommitted), l.endOffsets(ctx, batch, readCommitted)
	var candidates []Finding
	for _, tp := range batch {
		f, hw, lso := newFinding(tp, l.id), highWatermarks.get(tp), lsos.get(tp)
		if err := cmp.Or(hw.err, lso.err); err != nil {
			found = append(found, f.failed(wrap(kmsg.ListOffsets, l.id, err)))
			continue
		}
		f.LastStableOffset, f.HighWatermark = lso.value, max(hw.value, lso.value)
		if q.all || f.HeldBack() > 0 {
			candidates = append(candidates, f)
		}
	}
	if len(candidates) == 0 {
		return found
	}
	described := l.producers(ctx, candidates)
	for _, f := range candidates {
		found = appendOpen(found, f, described.get(f.TopicPartition), q.all || q.behind)
	}
	return found
}

type activeProducers = []kmsg.DescribeProducersResponseTopicPartitionActiveProducer

// appendOpen appends the open transactions of a partition. A held-back partition
// always gets a finding.
func appendOpen(found []Finding, partition Finding, producers result[activeProducers], all bool) []Finding {
	explained := partition.HeldBack() == 0
	slices.SortFunc(producers.value, func(a, b kmsg.DescribeProducersResponseTopicPartitionActiveProducer) int {
		return cmp.Compare(a.CurrentTxnStartOffset, b.CurrentTxnStartOffset)
	})
	for _, p := range producers.value {
		f := partition
		f.ProducerID, f.ProducerEpoch, f.StartOffset = p.ProducerID, int16(p.ProducerEpoch), p.CurrentTxnStartOffset
		f.LastTimestamp, f.CoordinatorEpoch, f.lastSequence = p.LastTimestamp, p.CoordinatorEpoch, p.LastSequence
		if f.StartOffset >= 0 && (all || f.holdsLSO() && !explained) {
			found, explained = append(found, f), explained || f.holdsLSO()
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

// result is one partition of a response.
type result[T int64 | activeProducers] struct {
	value T
	err   error
}

// results is a response by partition.
type results[T int64 | activeProducers] struct {
	partitions map[TopicPartition]result[T]
	err        error // of the whole request
}

func (r *results[T]) set(tp TopicPartition, value T, errorCode int16) {
	if r.partitions == nil {
		r.partitions = make(map[TopicPartition]result[T])
	}
	if r.partitions[tp] = (result[T]{value: value}); errorCode != 0 {
		r.partitions[tp] = result[T]{err: kerr.ErrorForCode(errorCode)}
	}
}

func (r *results[T]) get(tp TopicPartition) result[T] {
	if found, ok := r.partitions[tp]; ok {
		return found
	}
	return result[T]{err: cmp.Or(r.err, errOmitted)}
}

func (l *leader) endOffsets(ctx context.Context, batch []TopicPartition, isolation int8) (r results[int64]) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	for i, tp := range batch {
		if i == 0 || tp.Topic != batch[i-1].Topic {
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: tp.Topic})
		}
		t, p := &req.Topics[len(req.Topics)-1], kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = tp.Partition, -1 // latest
		t.Partitions = append(t.Partitions, p)
	}
	resp, err := req.RequestWith(ctx, l)
	if err != nil || resp.Version < 2 { // v2 added the isolation level
		return results[int64]{err: cmp.Or(err, errUnsupported)}
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.Offset >= 0 || p.ErrorCode != 0 {
				r.set(TopicPartition{t.Topic, p.Partition}, p.Offset, p.ErrorCode)
			}
		}
	}
	return r
}

func (l *leader) producers(ctx context.Context, batch []Finding) (r results[activeProducers]) {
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
		return results[activeProducers]{err: err}
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			r.set(TopicPartition{t.Topic, p.Partition}, p.ActiveProducers, p.ErrorCode)
		}
	}
	return r
}
