package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// Admin sends the requests that belong to a whole run rather than to one scenario.
type Admin struct {
	client       *wire.Client
	features     *Features
	created      *Resources
	timeoutScale float64
}

// NewAdmin returns an Admin that cleans up the given resources. It multiplies its
// timeouts by timeoutScale.
func NewAdmin(client *wire.Client, f *Features, created *Resources, timeoutScale float64) *Admin {
	return &Admin{client: client, features: f, created: created, timeoutScale: timeoutScale}
}

// retryTimeout limits the retries of one request, before scaling.
const retryTimeout = 10 * time.Second

// SendToCoordinator sends req to the coordinator of a transactional ID or group,
// retrying retriable errors. code extracts the error code from a response.
func (a *Admin) SendToCoordinator(ctx context.Context, key string, kind int8, req kmsg.Request, code func(kmsg.Response) int16) error {
	return a.sendOnLane(ctx, cleanupLane, key, kind, req, code)
}

func (a *Admin) sendOnLane(ctx context.Context, lane, key string, kind int8, req kmsg.Request, code func(kmsg.Response) int16) error {
	find := a.features.FindCoordinatorRequest(key, kind)
	return a.retry(ctx, a.scale(retryTimeout), func() (int16, error) {
		e := a.client.Do(ctx, wire.Bootstrap, lane, find)
		if e.Err != nil {
			return 0, e.Err
		}
		found := e.Response.(*kmsg.FindCoordinatorResponse)
		if found.ErrorCode != 0 {
			return found.ErrorCode, nil
		}
		e = a.client.Do(ctx, found.NodeID, lane, req)
		if e.Err != nil {
			return 0, e.Err
		}
		return code(e.Response), nil
	})
}

// controller refreshes the broker list and returns the controller's ID.
func (a *Admin) controller(ctx context.Context) (int32, error) {
	e := a.client.Do(ctx, wire.Bootstrap, cleanupLane, a.features.BrokerMetadataRequest())
	if e.Err != nil {
		return wire.Bootstrap, e.Err
	}
	resp := e.Response.(*kmsg.MetadataResponse)
	a.client.UpdateBrokers(resp)
	return resp.ControllerID, nil
}

// scale multiplies a timeout by timeoutScale.
func (a *Admin) scale(d time.Duration) time.Duration {
	return time.Duration(float64(d) * a.timeoutScale)
}

// retry calls attempt until it succeeds or limit expires. It retries connection
// errors and retriable error codes, but not unsupported APIs or authentication
// failures.
func (a *Admin) retry(ctx context.Context, limit time.Duration, attempt func() (int16, error)) error {
	deadline := time.Now().Add(limit)
	for {
		code, err := attempt()
		switch {
		case err == nil && code == 0:
			return nil
		case err == nil && !wire.IsRetriable(code) && code != kerr.NotController.Code:
			return kerr.ErrorForCode(code)
		case errors.Is(err, wire.ErrUnsupported), errors.Is(err, wire.ErrAuthentication):
			return err
		case time.Now().After(deadline) || ctx.Err() != nil:
			if err == nil {
				err = kerr.ErrorForCode(code)
			}
			return err
		}
		time.Sleep(wire.RetryBackoff)
	}
}

// coordinatorStartupTimeout allows a new cluster to create its internal topics,
// which it does on the first FindCoordinator request.
const coordinatorStartupTimeout = time.Minute

// WaitForCoordinators waits for the transaction and group coordinators, so that
// their startup does not use up a scenario's time limit. It ignores errors; the
// scenarios report them.
func (a *Admin) WaitForCoordinators(ctx context.Context) {
	limit := max(coordinatorStartupTimeout, a.scale(coordinatorStartupTimeout)) // never scaled down
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for _, kind := range []int8{wire.TxnCoordinator, wire.GroupCoordinator} {
		find := a.features.FindCoordinatorRequest(a.created.prefix+"first", kind)
		_ = a.retry(ctx, limit, func() (int16, error) {
			e := a.client.Do(ctx, wire.Bootstrap, "metadata", find)
			if e.Err != nil {
				return 0, e.Err
			}
			return e.Response.(*kmsg.FindCoordinatorResponse).ErrorCode, nil
		})
	}
}

// ListTopics returns the names of all topics.
func (a *Admin) ListTopics(ctx context.Context) ([]string, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = a.features.MaxVersion(kmsg.Metadata, 12) // a null topic list requests all topics
	e := a.client.Do(ctx, wire.Bootstrap, "cleanup", req)
	if e.Err != nil {
		return nil, e.Err
	}
	var names []string
	for _, t := range e.Response.(*kmsg.MetadataResponse).Topics {
		if t.Topic != nil {
			names = append(names, *t.Topic)
		}
	}
	return names, nil
}

// ListGroups returns the IDs of all groups. It queries every broker, because
// each lists only the groups it coordinates.
func (a *Admin) ListGroups(ctx context.Context) ([]string, error) {
	req := kmsg.NewPtrListGroupsRequest()
	req.Version = a.features.MaxVersion(kmsg.ListGroups, 4)
	return a.listFromAllBrokers(ctx, req, func(resp kmsg.Response) (names []string, code int16) {
		groups := resp.(*kmsg.ListGroupsResponse)
		for _, g := range groups.Groups {
			names = append(names, g.Group)
		}
		return names, groups.ErrorCode
	})
}

// ListOpenTransactions returns the transactional IDs in state Ongoing. Other IDs
// expire without cleanup.
func (a *Admin) ListOpenTransactions(ctx context.Context) ([]string, error) {
	req := kmsg.NewPtrListTransactionsRequest()
	req.Version = a.features.MaxVersion(kmsg.ListTransactions, 0)
	req.StateFilters = []string{"Ongoing"}
	return a.listFromAllBrokers(ctx, req, func(resp kmsg.Response) (names []string, code int16) {
		list := resp.(*kmsg.ListTransactionsResponse)
		for _, t := range list.TransactionStates {
			names = append(names, t.TransactionalID)
		}
		return names, list.ErrorCode
	})
}

func (a *Admin) listFromAllBrokers(ctx context.Context, req kmsg.Request, names func(kmsg.Response) ([]string, int16)) ([]string, error) {
	if req.GetVersion() < 0 {
		return nil, fmt.Errorf("the cluster does not support %s", kmsg.NameForKey(req.Key()))
	}
	var out []string
	var failed error
	for _, broker := range a.features.Brokers {
		e := a.client.Do(ctx, broker, "cleanup", req)
		if e.Err != nil {
			failed = cmp.Or(failed, e.Err)
			continue
		}
		found, code := names(e.Response)
		if err := kerr.ErrorForCode(code); err != nil {
			failed = cmp.Or(failed, fmt.Errorf("broker %d: %w", broker, err))
		}
		out = append(out, found...)
	}
	return out, failed
}
