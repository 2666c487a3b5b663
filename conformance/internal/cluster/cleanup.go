package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// concurrentRemovals is the number of resources that are cleaned up in parallel.
const concurrentRemovals = 8

// cleanupLane names the connections of sequential requests.
const cleanupLane = "cleanup"

// FallbackTxnTimeout and MinTxnTimeout are the first and the smallest
// transaction timeout to try if a cluster rejects the default.
const (
	FallbackTxnTimeout = time.Minute
	MinTxnTimeout      = time.Second
)

// The timeout of a cleanup step grows with the number of its resources.
const (
	cleanupBaseTimeout        = time.Minute
	cleanupTimeoutPerResource = 500 * time.Millisecond
)

func (a *Admin) cleanupTimeout(resources int) time.Duration {
	limit := cleanupBaseTimeout + time.Duration(resources)*cleanupTimeoutPerResource
	return max(limit, a.scale(limit))
}

// CleanUp aborts open transactions by re-initializing every transactional ID, then deletes
// topics, group configs and groups. It returns a description of each resource it could not remove.
//
// Each step has its own timeout. Topics precede groups, because Kafka does not delete a share
// group while it has a topic whose state the share coordinator cannot delete.
func (a *Admin) CleanUp(ctx context.Context) (left []string) {
	ids, groups, topics := a.created.all()
	var unreachable error
	step := func(names []string, remove func(context.Context, []string) map[string]error) map[string]error {
		ctx, cancel := context.WithTimeout(ctx, a.cleanupTimeout(len(names)))
		defer cancel()
		if unreachable == nil && len(names) > 0 {
			unreachable = a.waitReachable(ctx)
		}
		if unreachable == nil {
			return remove(ctx, names)
		}
		failed := map[string]error{} // fail fast instead of timing out on every resource
		for _, name := range names {
			failed[name] = unreachable
		}
		return failed
	}
	deleteStep := func(names []string, del deleteFunc) map[string]error {
		return step(names, func(ctx context.Context, names []string) map[string]error { return a.deleteAll(ctx, names, del) })
	}
	report := func(kind string, names []string, failed map[string]error) {
		for _, name := range names {
			err := failed[name]
			if err == nil && a.created.mayAppear(resource{kind, name}) {
				err = errMayAppear
			}
			if err != nil {
				left = append(left, fmt.Sprintf("%s %s: %v", kind, name, err))
			}
		}
	}
	report("transactional ID", ids, step(ids, a.fenceProducers))
	report(kindTopic, topics, deleteStep(topics, a.deleteTopics()))
	configErrs := deleteStep(a.created.configuredGroups(), a.deleteGroupConfigs)
	for name, err := range configErrs {
		left = append(left, fmt.Sprintf("group %s: deleting its configs: %v", name, err))
	}
	groups = slices.DeleteFunc(groups, func(name string) bool { return configErrs[name] != nil }) // so that a later cleanup finds them
	groupErrs := deleteStep(groups, a.deleteGroups)
	// Until Kafka's group coordinator learns that a topic is gone, a request to delete its share
	// group hangs for about 15 s. Several groups get their second attempt when the batch is split.
	if len(groups) == 1 && errors.Is(groupErrs[groups[0]], wire.ErrTimeout) {
		groupErrs = deleteStep(groups, a.deleteGroups)
	}
	report(kindGroup, groups, groupErrs)
	return slices.Sorted(slices.Values(left))
}

// removeEach removes resources concurrently and returns the failures. Each worker has its own
// connections, so that a request that hangs delays no other.
func removeEach(names []string, remove func(lane, name string) error) map[string]error {
	failed := map[string]error{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	lanes := make(chan string, concurrentRemovals)
	for i := range concurrentRemovals {
		lanes <- fmt.Sprint(cleanupLane, i)
	}
	for _, name := range names {
		lane := <-lanes
		wg.Go(func() {
			defer func() { lanes <- lane }()
			if err := remove(lane, name); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failed[name] = err
			}
		})
	}
	wg.Wait()
	return failed
}

var errMayAppear = errors.New("not found, but an interrupted request that got no response may still create it")

// DeleteTopics deletes the run's topics whose names start with prefix. Those that
// it cannot delete are left to [Admin.CleanUp].
func (a *Admin) DeleteTopics(ctx context.Context, prefix string) {
	_, _, topics := a.created.all()
	topics = slices.DeleteFunc(topics, func(name string) bool { return !strings.HasPrefix(name, prefix) })
	left := a.deleteAll(ctx, topics, a.deleteTopics())
	a.created.mu.Lock()
	defer a.created.mu.Unlock()
	a.created.topics = slices.DeleteFunc(a.created.topics, func(name string) bool {
		return slices.Contains(topics, name) && left[name] == nil && !a.created.pending[resource{kindTopic, name}]
	})
}

func (a *Admin) waitReachable(ctx context.Context) error {
	return a.retry(ctx, a.scale(retryTimeout), func() (int16, error) {
		_, err := a.controller(ctx)
		return 0, err
	})
}

func (a *Admin) fenceProducers(ctx context.Context, ids []string) map[string]error {
	return removeEach(ids, func(lane, id string) error { return a.fenceProducer(ctx, lane, id) })
}

// fenceProducer re-initializes a transactional ID, which aborts its open
// transaction.
func (a *Admin) fenceProducer(ctx context.Context, lane, id string) error {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = a.features.MaxVersion(kmsg.InitProducerID, 5)
	req.TransactionalID = &id
	req.ProducerID = -1
	req.ProducerEpoch = -1
	for timeout := FallbackTxnTimeout; ; timeout /= 2 {
		req.TransactionTimeoutMillis = int32(timeout.Milliseconds())
		err := a.sendOnLane(ctx, lane, id, wire.TxnCoordinator, req, func(resp kmsg.Response) int16 {
			return resp.(*kmsg.InitProducerIDResponse).ErrorCode
		})
		if !errors.Is(err, kerr.InvalidTransactionTimeout) || timeout < 2*MinTxnTimeout {
			return err
		}
	}
}

// deleteBatchSize is the maximum number of topics or groups in one delete
// request.
const deleteBatchSize = 50

// A deleteFunc makes one attempt to delete the named resources and returns the
// error code of each resource in the response. If it returns an error, the codes
// may be incomplete.
type deleteFunc func(ctx context.Context, lane string, names []string) (map[string]int16, error)

var errNotInResponse = errors.New("missing from the response")

// deleteAll deletes resources in batches, or one by one if small batches fail too. It returns
// the error for each one it could not delete.
func (a *Admin) deleteAll(ctx context.Context, names []string, del deleteFunc) (left map[string]error) {
	left = map[string]error{}
	for size := deleteBatchSize; len(names) > 0 && size > 1; {
		batch := names[:min(size, len(names))]
		names = names[len(batch):]
		pending, err := a.deleteBatch(ctx, cleanupLane, batch, del, left)
		if len(batch) > 1 && shouldSplitBatch(err) && ctx.Err() == nil {
			names = slices.Concat(pending, names)
			size = len(batch) / 4
		}
	}
	for _, name := range names {
		delete(left, name)
	}
	maps.Copy(left, removeEach(names, func(lane, name string) error {
		failed := map[string]error{}
		_, _ = a.deleteBatch(ctx, lane, []string{name}, del, failed) // failed has the error
		return failed[name]
	}))
	return left
}

// shouldSplitBatch reports whether a smaller batch may avoid err.
func shouldSplitBatch(err error) bool {
	return errors.Is(err, wire.ErrTimeout) || errors.Is(err, kerr.RequestTimedOut) || errors.Is(err, errNotInResponse)
}

// deleteBatch deletes one batch with retries and records every failure in left.
// It returns the names that are still worth retrying.
func (a *Admin) deleteBatch(ctx context.Context, lane string, names []string, del deleteFunc, left map[string]error) (pending []string, err error) {
	for deadline := time.Now().Add(a.scale(retryTimeout)); ; time.Sleep(wire.RetryBackoff) {
		codes, reqErr := del(ctx, lane, names)
		before := len(names)
		names, err = filterRetriable(names, codes, reqErr, left)
		switch {
		case len(names) == 0, errors.Is(err, wire.ErrUnsupported), errors.Is(err, wire.ErrAuthentication):
			return nil, err
		case errors.Is(err, wire.ErrTimeout), errors.Is(err, errNotInResponse):
			return names, err
		case len(names) < before:
			deadline = time.Now().Add(a.scale(retryTimeout))
		case time.Now().After(deadline), ctx.Err() != nil:
			return names, err
		}
	}
}

// filterRetriable updates left with the results of one attempt. It returns the
// names to retry and the error of the last of them. reqErr applies to names that
// have no code.
func filterRetriable(names []string, codes map[string]int16, reqErr error, left map[string]error) (pending []string, err error) {
	for _, name := range names {
		code, hasCode := codes[name]
		switch {
		case hasCode && code == 0, !hasCode && reqErr == nil && len(names) == 1:
			delete(left, name)
			continue
		case hasCode:
			left[name] = kerr.ErrorForCode(code)
		case reqErr != nil:
			left[name] = reqErr
		default:
			left[name] = errNotInResponse
		}
		// NON_EMPTY_GROUP clears when the session of a disconnected member expires.
		if !hasCode || wire.IsRetriable(code) || code == kerr.NotController.Code || code == kerr.NonEmptyGroup.Code {
			pending = append(pending, name)
			err = left[name]
		}
	}
	return pending, err
}

// deleteTopics returns a deleteFunc for topics.
func (a *Admin) deleteTopics() deleteFunc {
	var broker atomic.Int32
	broker.Store(wire.Bootstrap) // brokers forward to the controller or return NOT_CONTROLLER
	return func(ctx context.Context, lane string, names []string) (map[string]int16, error) {
		req := a.features.DeleteTopicsRequest(names...)
		e := a.client.Do(ctx, broker.Load(), lane, req)
		if e.Err != nil {
			broker.Store(wire.Bootstrap)
			return nil, e.Err
		}
		codes := map[string]int16{}
		for _, t := range e.Response.(*kmsg.DeleteTopicsResponse).Topics {
			if t.Topic == nil {
				continue
			}
			codes[*t.Topic] = t.ErrorCode
			switch t.ErrorCode {
			case 0:
				a.created.deleted(resource{kindTopic, *t.Topic})
			case kerr.UnknownTopicOrPartition.Code:
				codes[*t.Topic] = 0
			case kerr.NotController.Code:
				controller, err := a.controller(ctx)
				broker.Store(controller)
				if err != nil {
					return codes, err
				}
			}
		}
		return codes, nil
	}
}

// deleteGroups is the deleteFunc for groups. It sends one request per
// coordinator.
func (a *Admin) deleteGroups(ctx context.Context, lane string, names []string) (map[string]int16, error) {
	codes := map[string]int16{}
	byBroker, err := a.groupsByCoordinator(ctx, lane, names, codes)
	if err != nil {
		return codes, err
	}
	for broker, groups := range byBroker {
		req := kmsg.NewPtrDeleteGroupsRequest()
		req.Version = a.features.MaxVersion(kmsg.DeleteGroups, 2)
		req.Groups = groups
		e := a.client.Do(ctx, broker, lane, req)
		if e.Err != nil {
			return codes, e.Err
		}
		for _, g := range e.Response.(*kmsg.DeleteGroupsResponse).Groups {
			codes[g.Group] = g.ErrorCode
			switch g.ErrorCode {
			case 0:
				a.created.deleted(resource{kindGroup, g.Group})
			case kerr.GroupIDNotFound.Code:
				codes[g.Group] = 0
			}
		}
	}
	return codes, nil
}

// groupsByCoordinator maps each coordinator's broker ID to its groups. It
// records the error codes of failed lookups in codes.
func (a *Admin) groupsByCoordinator(ctx context.Context, lane string, groups []string, codes map[string]int16) (map[int32][]string, error) {
	byBroker := map[int32][]string{}
	keep := func(name string, broker int32, code int16) {
		if code != 0 {
			codes[name] = code
			return
		}
		byBroker[broker] = append(byBroker[broker], name)
	}
	if a.features.Supports(kmsg.FindCoordinator, 4) {
		e := a.client.Do(ctx, wire.Bootstrap, lane, a.features.batchFindCoordinatorRequest(groups, wire.GroupCoordinator))
		if e.Err != nil {
			return nil, e.Err
		}
		for _, c := range e.Response.(*kmsg.FindCoordinatorResponse).Coordinators {
			keep(c.Key, c.NodeID, c.ErrorCode)
		}
		return byBroker, nil
	}
	for _, name := range groups {
		e := a.client.Do(ctx, wire.Bootstrap, lane, a.features.FindCoordinatorRequest(name, wire.GroupCoordinator))
		if e.Err != nil {
			return nil, e.Err
		}
		c := e.Response.(*kmsg.FindCoordinatorResponse)
		keep(name, c.NodeID, c.ErrorCode)
	}
	return byBroker, nil
}
