package txns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// gather queries all coordinators about the producers of the open transactions.
func (in *Inspector) gather(ctx context.Context, open []*Finding) *evidence {
	meta, err := in.metadata(ctx, []TopicPartition{})
	if err != nil {
		return &evidence{incomplete: err}
	}
	var brokers []int32
	for _, b := range meta.Brokers {
		brokers = append(brokers, b.NodeID)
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
		untracked, unlisted = untracked || !tracked, unlisted || t.ID == ""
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

// transactions returns one broker's transactions of the producers.
func (in *Inspector) transactions(ctx context.Context, broker int32, producers []int64) (described []Transaction, err error) {
	req := kmsg.NewPtrListTransactionsRequest()
	req.ProducerIDFilters = producers
	resp, err := req.RequestWith(ctx, in.broker(broker))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, wrap(kmsg.ListTransactions, broker, err)
	}
	var ids []string
	for _, t := range resp.TransactionStates {
		ids = append(ids, t.TransactionalID)
	}
	states, err := describe(ctx, in.broker(broker), ids)
	for _, s := range states {
		described = append(described, newTransaction(s, broker))
	}
	return described, wrap(kmsg.DescribeTransactions, broker, err)
}

type describedState = kmsg.DescribeTransactionsResponseTransactionState

// describe returns one state for each of the distinct IDs, or an error.
func describe(ctx context.Context, to kmsg.Requestor, ids []string) (states []describedState, err error) {
	for batch := range slices.Chunk(ids, batchSize) {
		req := kmsg.NewPtrDescribeTransactionsRequest()
		req.TransactionalIDs = batch
		resp, err := req.RequestWith(ctx, to)
		if err != nil || len(resp.TransactionStates) != len(batch) {
			return nil, cmp.Or(err, errOmitted)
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

// checkVisibility returns nil if the caller may describe every transactional ID.
// A client knows neither its principal nor the super users, so it cannot evaluate
// ACLs. Instead it describes one ID from each class that the ACLs distinguish.
// Any broker will do, because authorization precedes the coordinator check.
func (in *Inspector) checkVisibility(ctx context.Context, broker int32) error {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = kmsg.ACLResourceTypeTransactionalId, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, in.broker(broker))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil
	}
	if err != nil {
		return wrap(kmsg.DescribeACLs, broker, err)
	}
	states, err := describe(ctx, in.broker(broker), aclProbes(resp.Resources))
	for _, s := range states {
		switch s.ErrorCode {
		case 0, kerr.TransactionalIDNotFound.Code, kerr.NotCoordinator.Code:
		case kerr.TransactionalIDAuthorizationFailed.Code:
			return errors.New("missing ACL: DESCRIBE on all transactional IDs")
		default:
			err = kerr.ErrorForCode(s.ErrorCode)
		}
	}
	return wrap(kmsg.DescribeTransactions, broker, err)
}

const probeName = "rcc-probe-"

// aclProbes returns each literal name, an ID for each prefix that no more specific
// ACL matches, and an ID that only the wildcard matches.
func aclProbes(resources []kmsg.DescribeACLsResponseResource) []string {
	unused := '~'
	for slices.ContainsFunc(resources, func(r kmsg.DescribeACLsResponseResource) bool { return strings.ContainsRune(r.ResourceName, unused) }) {
		unused++
	}
	suffix := string(unused) + probeName
	ids := []string{suffix}
	for _, r := range resources {
		if r.ResourcePatternType == kmsg.ACLResourcePatternTypePrefixed {
			r.ResourceName += suffix
		}
		ids = append(ids, r.ResourceName)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// checkCoordinators returns nil if every partition of the transaction log has a
// coordinator. A stopped broker disappears from the metadata, so the remaining
// brokers' lists can be free of errors and still incomplete.
func (in *Inspector) checkCoordinators(ctx context.Context, brokers []int32) error {
	probes := coordinatorProbes()
	// One probe goes first, because the broker logs every denial.
	if _, err := in.coordinated(ctx, brokers[0], probes[:1]); errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
		return in.checkLogLeaders(ctx, brokers)
	}
	served, err := eachBroker(brokers, func(id int32) ([]string, error) { return in.coordinated(ctx, id, probes) })
	slices.Sort(served)
	if err == nil && !slices.Equal(slices.Compact(served), probes) {
		return errLogOffline
	}
	return err
}

const transactionLog = "__transaction_state"

var errLogOffline = errors.New("a partition of " + transactionLog + " is unavailable")

// coordinatorProbes returns 961 sorted IDs with consecutive Java hash codes. They
// cover a transaction log of up to that many partitions; the default is 50.
func coordinatorProbes() (ids []string) {
	const base = 31
	for i := range rune(base * base) {
		ids = append(ids, probeName+string([]rune{'A' + i/base, 'A' + i%base}))
	}
	return ids
}

// coordinated returns the IDs for which the broker is the loaded coordinator.
func (in *Inspector) coordinated(ctx context.Context, broker int32, ids []string) (served []string, err error) {
	states, err := describe(ctx, in.broker(broker), ids)
	for _, s := range states {
		switch s.ErrorCode {
		case 0, kerr.TransactionalIDNotFound.Code:
			served = append(served, s.TransactionalID)
		case kerr.NotCoordinator.Code:
		default:
			err = kerr.ErrorForCode(s.ErrorCode)
		}
	}
	return served, wrap(kmsg.DescribeTransactions, broker, err)
}

// checkLogLeaders returns nil if the brokers lead the whole transaction log.
func (in *Inspector) checkLogLeaders(ctx context.Context, brokers []int32) error {
	scope := []TopicPartition{{transactionLog, AllPartitions}}
	meta, err := in.metadata(ctx, scope)
	if err != nil {
		return err
	}
	led, failed := groupByLeader(meta, scope)
	if len(failed) > 0 {
		return fmt.Errorf("%s: %w", failed[0].Name(), failed[0].err)
	}
	for id := range led {
		if !slices.Contains(brokers, id) {
			return errLogOffline
		}
	}
	return nil
}
