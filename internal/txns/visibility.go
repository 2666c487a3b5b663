package txns

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Brokers silently omit the topics and transactional IDs that the caller may not
// describe. The errors of these checks say why a listing may be incomplete.

// CheckTopicsVisible returns nil if the caller may describe an unused topic name,
// which takes a wildcard ACL or no authorizer.
func (in *Inspector) CheckTopicsVisible(ctx context.Context) error {
	meta, err := in.metadata(ctx, []TopicPartition{{probeName, AllPartitions}})
	if err == nil && slices.ContainsFunc(meta.Topics, hasError(kerr.TopicAuthorizationFailed)) {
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
			return errIDsHidden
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
	if len(served) == 0 && in.hasNoLog(ctx, brokers) {
		return nil
	}
	slices.Sort(served)
	if err == nil && !slices.Equal(slices.Compact(served), probes) {
		return errLogOffline
	}
	return err
}

const transactionLog = "__transaction_state"

var errLogOffline = errors.New("a partition of " + transactionLog + " is unavailable")

// hasNoLog reports whether all brokers agree that the transaction log does not
// exist, as after a restore of only the data topics. One broker's metadata could
// be stale.
func (in *Inspector) hasNoLog(ctx context.Context, brokers []int32) bool {
	_, err := eachBroker(brokers, func(id int32) ([]string, error) {
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: new(transactionLog)}}
		resp, err := req.RequestWith(ctx, in.broker(id))
		if err == nil && !slices.ContainsFunc(resp.Topics, hasError(kerr.UnknownTopicOrPartition)) {
			err = errLogOffline
		}
		return nil, err
	})
	return err == nil
}

func hasError(want *kerr.Error) func(kmsg.MetadataResponseTopic) bool {
	return func(t kmsg.MetadataResponseTopic) bool { return t.ErrorCode == want.Code }
}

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
	if in.hasNoLog(ctx, brokers) {
		return nil
	}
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
