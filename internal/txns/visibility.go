package txns

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
)

// Brokers silently omit the topics and transactional IDs that the caller may not
// describe. The errors of these checks say why a listing may be incomplete.

// CheckTopicsVisible returns nil if the caller may describe an unused topic name,
// which takes a wildcard ACL or no authorizer.
func (in *Inspector) CheckTopicsVisible(ctx context.Context) error {
	meta, err := in.metadata(ctx, []TopicPartition{{broker.ProbePrefix, AllPartitions}})
	if errors.Is(meta.Topics[broker.ProbePrefix].Err, kerr.TopicAuthorizationFailed) {
		return errors.New("missing ACL: DESCRIBE on all topics")
	}
	return err
}

// CheckIDsListed returns nil if the caller may describe every transactional ID, and
// every ID has a coordinator.
func (in *Inspector) CheckIDsListed(ctx context.Context) error {
	brokers, err := in.brokers(ctx)
	if err != nil {
		return err
	}
	if err := in.checkVisibility(ctx, brokers[0]); err != nil {
		return err
	}
	return in.checkCoordinators(ctx, brokers)
}

var errIDsHidden = errors.New("missing ACL: DESCRIBE on all transactional IDs")

// checkVisibility returns nil if the caller may describe every transactional ID.
// A client knows neither its principal nor the super users, so it cannot evaluate
// ACLs. Instead it describes one ID from each class that the ACLs distinguish.
// Any broker will do, because authorization precedes the coordinator check.
func (in *Inspector) checkVisibility(ctx context.Context, node int32) error {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType = kmsg.ACLResourceTypeTransactionalId
	req.ResourcePatternType = kmsg.ACLResourcePatternTypeAny
	req.Operation = kmsg.ACLOperationAny
	req.PermissionType = kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, in.node(node))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil
	}
	if err != nil {
		return wrap(kmsg.DescribeACLs, node, err)
	}
	states, err := describe(ctx, in.node(node), aclProbes(resp.Resources))
	for _, s := range states {
		switch s.ErrorCode {
		case 0, kerr.TransactionalIDNotFound.Code, kerr.NotCoordinator.Code:
		case kerr.TransactionalIDAuthorizationFailed.Code:
			return errIDsHidden
		default:
			err = kerr.ErrorForCode(s.ErrorCode)
		}
	}
	return wrap(kmsg.DescribeTransactions, node, err)
}

// aclProbes returns each literal name, an ID for each prefix that no more specific
// ACL matches, and an ID that only the wildcard matches.
func aclProbes(resources []kmsg.DescribeACLsResponseResource) []string {
	unused := '~'
	for slices.ContainsFunc(resources, func(r kmsg.DescribeACLsResponseResource) bool { return strings.ContainsRune(r.ResourceName, unused) }) {
		unused++
	}
	suffix := string(unused) + broker.ProbePrefix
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

// maxLogPartitions is the size of the largest transaction log that checkCoordinators
// covers. Kafka's default is 50, and the actual size may be hidden by ACLs.
const maxLogPartitions = batchSize

// checkCoordinators returns nil if every partition of the transaction log has a
// coordinator.
func (in *Inspector) checkCoordinators(ctx context.Context, brokers []int32) error {
	probes := broker.CoordinatorProbes(maxLogPartitions)
	// One probe goes first, because the broker logs every denial.
	_, failures := broker.Coordinators(ctx, brokers[:1], in.node, broker.TransactionKeys, probes[:1])
	if broker.IsAuthorization(failures[brokers[0]]) {
		return in.checkLogLeaders(ctx, brokers)
	}
	served, failures := broker.Coordinators(ctx, brokers, in.node, broker.TransactionKeys, probes)
	if len(served) == 0 && in.hasNoLog(ctx, brokers) {
		return nil
	}
	for _, id := range brokers {
		if err := failures[id]; err != nil {
			return wrap(kmsg.DescribeTransactions, id, err)
		}
	}
	if len(served) < len(probes) {
		return errLogOffline
	}
	return nil
}

var errLogOffline = errors.New("a partition of " + StateTopic + " is unavailable")

// hasNoLog reports whether all brokers agree that the transaction log does not
// exist, as after a restore of only the data topics. One broker's metadata could
// be stale.
func (in *Inspector) hasNoLog(ctx context.Context, brokers []int32) bool {
	_, err := eachBroker(brokers, func(id int32) ([]string, error) {
		cluster, err := broker.Metadata(ctx, in.node(id), StateTopic)
		if err == nil && !errors.Is(cluster.Topics[StateTopic].Err, kerr.UnknownTopicOrPartition) {
			err = errLogOffline
		}
		return nil, err
	})
	return err == nil
}

// checkLogLeaders returns nil if the brokers lead the whole transaction log.
func (in *Inspector) checkLogLeaders(ctx context.Context, brokers []int32) error {
	if in.hasNoLog(ctx, brokers) {
		return nil
	}
	scope := []TopicPartition{{StateTopic, AllPartitions}}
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
