package txns

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
)

// gather queries all coordinators about the producers of the open transactions.
func (in *Inspector) gather(ctx context.Context, open []*Finding) *evidence {
	brokers, err := in.brokers(ctx)
	if err != nil {
		return &evidence{incomplete: err}
	}
	var producers []int64
	for _, f := range open {
		producers = append(producers, f.ProducerID)
	}
	producers = slices.Compact(slices.Sorted(slices.Values(producers)))
	listed, err := eachBroker(brokers, func(id int32) ([]Transaction, error) { return in.transactions(ctx, id, producers) })
	e := newEvidence(listed, err)
	var untracked, unlisted bool
	for _, f := range open {
		t, tracked := e.lookup(f)
		untracked = untracked || !tracked
		unlisted = unlisted || t.ID == ""
	}
	if untracked && e.incomplete == nil && !in.AssumeAllIDsVisible {
		if err := in.checkVisibility(ctx, brokers[0]); err != nil {
			e.hidden = fmt.Errorf("transactional IDs may be hidden: %w", err)
		}
	}
	if unlisted && e.incomplete == nil && e.hidden == nil {
		if err := in.checkCoordinators(ctx, brokers); err != nil {
			e.offline = fmt.Errorf("its coordinator may be offline: %w", err)
		}
	}
	return e
}

// listIDs returns one broker's transactional IDs of the producers.
func (in *Inspector) listIDs(ctx context.Context, node int32, producers []int64) (ids []string, err error) {
	req := kmsg.NewPtrListTransactionsRequest()
	req.ProducerIDFilters = producers
	resp, err := req.RequestWith(ctx, in.node(node))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, wrap(kmsg.ListTransactions, node, err)
	}
	for _, t := range resp.TransactionStates {
		ids = append(ids, t.TransactionalID)
	}
	return ids, nil
}

// transactions returns one broker's transactions of the producers.
func (in *Inspector) transactions(ctx context.Context, node int32, producers []int64) (described []Transaction, err error) {
	ids, err := in.listIDs(ctx, node, producers)
	if err != nil {
		return nil, err
	}
	states, err := describe(ctx, in.node(node), ids)
	for _, s := range states {
		described = append(described, newTransaction(s, node))
	}
	return described, wrap(kmsg.DescribeTransactions, node, err)
}

type describedState = kmsg.DescribeTransactionsResponseTransactionState

// describe returns one state for each of the distinct IDs, or an error.
func describe(ctx context.Context, to kmsg.Requestor, ids []string) (states []describedState, err error) {
	for batch := range slices.Chunk(ids, batchSize) {
		req := kmsg.NewPtrDescribeTransactionsRequest()
		req.TransactionalIDs = batch
		resp, err := req.RequestWith(ctx, to)
		if err != nil || len(resp.TransactionStates) != len(batch) {
			return nil, cmp.Or(err, broker.ErrOmitted)
		}
		states = append(states, resp.TransactionStates...)
	}
	return states, nil
}

func newTransaction(s describedState, coordinator int32) Transaction {
	t := Transaction{
		ID: s.TransactionalID, Coordinator: coordinator, State: s.State, ProducerID: s.ProducerID, ProducerEpoch: s.ProducerEpoch,
		Timeout: time.Duration(s.TimeoutMillis) * time.Millisecond, Partitions: make(map[TopicPartition]bool),
		err: kerr.ErrorForCode(s.ErrorCode),
	}
	if s.StartTimestamp > 0 {
		t.Started = time.UnixMilli(s.StartTimestamp)
	}
	for _, topic := range s.Topics {
		for _, p := range topic.Partitions {
			t.Partitions[TopicPartition{topic.Topic, p}] = true
		}
	}
	return t
}
