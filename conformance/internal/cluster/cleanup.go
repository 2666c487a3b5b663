package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// concurrentAborts is the number of transactional IDs that are cleaned up in parallel.
const concurrentAborts = 8

// Transaction timeouts for clusters that do not allow the usual one: the first
// that is tried, and the least.
const (
	FallbackTxnTimeout = time.Minute
	MinTxnTimeout      = time.Second
)

// The removal of what a run made may take a minute, and this for each thing.
const (
	cleaning     = time.Minute
	cleaningEach = 500 * time.Millisecond
)

// cleaningLimit bounds the removal of so many things.
func (a *Admin) cleaningLimit(things int) time.Duration {
	limit := cleaning + time.Duration(things)*cleaningEach
	return max(limit, a.bound(limit))
}

// CleanUp ends the transactions that are still open, by taking over every
// transactional ID, and then deletes groups and topics. It returns what could
// not be removed.
func (a *Admin) CleanUp(ctx context.Context) (left []string) {
	ids, groups, topics := a.made.all()
	ctx, cancel := context.WithTimeout(ctx, a.cleaningLimit(len(ids)+len(groups)+len(topics)))
	defer cancel()
	if err := a.answers(ctx); err != nil { // nothing of it would work, each after a wait of its own
		for kind, names := range map[string][]string{"transactional ID": ids, "group": groups, "topic": topics} {
			for _, name := range names {
				left = append(left, fmt.Sprintf("%s %s: %v", kind, name, err))
			}
		}
		return slices.Sorted(slices.Values(left))
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	slots := make(chan struct{}, concurrentAborts)
	for _, id := range ids {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			if err := a.takeOver(ctx, id); err != nil {
				mu.Lock()
				defer mu.Unlock()
				left = append(left, fmt.Sprintf("transactional ID %s: %v", id, err))
			}
		})
	}
	wg.Wait()
	for _, kind := range []struct {
		name  string
		names []string
		ask   deletion
	}{{"group", groups, a.deleteGroups}, {"topic", topics, a.deleteTopics()}} {
		still := a.deleteAll(ctx, kind.names, kind.ask)
		for _, name := range slices.Sorted(maps.Keys(still)) {
			left = append(left, fmt.Sprintf("%s %s: %v", kind.name, name, still[name]))
		}
	}
	return left
}

// answers waits until the cluster answers at all.
func (a *Admin) answers(ctx context.Context) error {
	return a.untilTaken(ctx, a.bound(retryTimeout), func() (int16, error) {
		_, err := a.controller(ctx)
		return 0, err
	})
}

// takeOver re-initializes a transactional ID, which aborts what is open.
func (a *Admin) takeOver(ctx context.Context, id string) error {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = a.features.MaxVersion(kmsg.InitProducerID, 5)
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = &id, -1, -1
	for timeout := FallbackTxnTimeout; ; timeout /= 2 {
		req.TransactionTimeoutMillis = int32(timeout.Milliseconds())
		err := a.SendToCoordinator(ctx, id, wire.TxnCoordinator, req, func(resp kmsg.Response) int16 {
			return resp.(*kmsg.InitProducerIDResponse).ErrorCode
		})
		if !errors.Is(err, kerr.InvalidTransactionTimeout) || timeout < 2*MinTxnTimeout {
			return err
		}
	}
}

// deletedAtOnce bounds the topics or groups that one request deletes.
const deletedAtOnce = 50

// deletion asks once for the removal of things, and returns the error code of each
// that the answer is about. An error says why there was no answer, or not all.
type deletion func(ctx context.Context, names []string) (map[string]int16, error)

// errUntold is what became of a thing that an answer does not name.
var errUntold = errors.New("the answer does not name it")

// deleteAll deletes things, many with one request. It returns what is still there,
// and why.
func (a *Admin) deleteAll(ctx context.Context, names []string, ask deletion) (left map[string]error) {
	left = map[string]error{}
	for size := deletedAtOnce; len(names) > 0; {
		some := names[:min(size, len(names))]
		names = names[len(some):]
		waiting, err := a.deleteSome(ctx, some, ask, left)
		if len(some) > 1 && tooMany(err) && ctx.Err() == nil {
			names, size = slices.Concat(waiting, names), max(1, len(some)/4)
		}
	}
	return left
}

// tooMany reports whether fewer things in a request may help.
func tooMany(err error) bool {
	return errors.Is(err, wire.ErrTimeout) || errors.Is(err, kerr.RequestTimedOut) || errors.Is(err, errUntold)
}

// deleteSome asks for the removal of things, again while that may help, and returns
// those for which it may help later. All that is still there is in left.
func (a *Admin) deleteSome(ctx context.Context, names []string, ask deletion, left map[string]error) (waiting []string, err error) {
	for deadline := time.Now().Add(a.bound(retryTimeout)); ; time.Sleep(wire.RetryBackoff) {
		codes, asking := ask(ctx, names)
		before := len(names)
		names, err = sift(names, codes, asking, left)
		switch {
		case len(names) == 0, errors.Is(err, wire.ErrUnsupported), errors.Is(err, wire.ErrAuthentication):
			return nil, err
		case errors.Is(err, wire.ErrTimeout), errors.Is(err, errUntold):
			return names, err
		case len(names) < before:
			deadline = time.Now().Add(a.bound(retryTimeout))
		case time.Now().After(deadline), ctx.Err() != nil:
			return names, err
		}
	}
}

// sift keeps those of names for which asking again may help, with an error that is
// the reason of one. asking is why some have no code.
func sift(names []string, codes map[string]int16, asking error, left map[string]error) (waiting []string, err error) {
	for _, name := range names {
		code, told := codes[name]
		switch {
		case told && code == 0, !told && asking == nil && len(names) == 1:
			delete(left, name)
			continue
		case told:
			left[name] = kerr.ErrorForCode(code)
		case asking != nil:
			left[name] = asking
		default:
			left[name] = errUntold
		}
		// The session of a member that was cut off ends by itself.
		if !told || wire.IsRetriable(code) || code == kerr.NotController.Code || code == kerr.NonEmptyGroup.Code {
			waiting, err = append(waiting, name), left[name]
		}
	}
	return waiting, err
}

// deleteTopics is a deletion.
func (a *Admin) deleteTopics() deletion {
	broker := wire.Bootstrap // brokers hand it on to the controller, and those that do not say so
	return func(ctx context.Context, names []string) (map[string]int16, error) {
		req := a.features.DeleteTopicsRequest(names...)
		e := a.client.Do(ctx, broker, "cleanup", req)
		if e.Err != nil {
			broker = wire.Bootstrap
			return nil, e.Err
		}
		codes := map[string]int16{}
		for _, t := range e.Response.(*kmsg.DeleteTopicsResponse).Topics {
			if t.Topic == nil {
				continue
			}
			codes[*t.Topic] = t.ErrorCode
			switch t.ErrorCode {
			case kerr.UnknownTopicOrPartition.Code:
				codes[*t.Topic] = 0
			case kerr.NotController.Code:
				controller, err := a.controller(ctx)
				if broker = controller; err != nil {
					return codes, err
				}
			}
		}
		return codes, nil
	}
}

// deleteGroups is a deletion. It asks each coordinator for those that are its own.
func (a *Admin) deleteGroups(ctx context.Context, names []string) (map[string]int16, error) {
	codes := map[string]int16{}
	at, err := a.coordinators(ctx, names, codes)
	if err != nil {
		return codes, err
	}
	for broker, groups := range at {
		req := kmsg.NewPtrDeleteGroupsRequest()
		req.Version, req.Groups = a.features.MaxVersion(kmsg.DeleteGroups, 2), groups
		e := a.client.Do(ctx, broker, "cleanup", req)
		if e.Err != nil {
			return codes, e.Err
		}
		for _, g := range e.Response.(*kmsg.DeleteGroupsResponse).Groups {
			if codes[g.Group] = g.ErrorCode; g.ErrorCode == kerr.GroupIDNotFound.Code {
				codes[g.Group] = 0
			}
		}
	}
	return codes, nil
}

// coordinators are groups by the broker that coordinates them. The error codes of
// those of which that is not told are in codes.
func (a *Admin) coordinators(ctx context.Context, groups []string, codes map[string]int16) (map[int32][]string, error) {
	at := map[int32][]string{}
	keep := func(name string, broker int32, code int16) {
		if code != 0 {
			codes[name] = code
			return
		}
		at[broker] = append(at[broker], name)
	}
	if a.features.Supports(kmsg.FindCoordinator, 4) {
		e := a.client.Do(ctx, wire.Bootstrap, "cleanup", a.features.findCoordinators(groups, wire.GroupCoordinator))
		if e.Err != nil {
			return nil, e.Err
		}
		for _, c := range e.Response.(*kmsg.FindCoordinatorResponse).Coordinators {
			keep(c.Key, c.NodeID, c.ErrorCode)
		}
		return at, nil
	}
	for _, name := range groups {
		e := a.client.Do(ctx, wire.Bootstrap, "cleanup", a.features.FindCoordinatorRequest(name, wire.GroupCoordinator))
		if e.Err != nil {
			return nil, e.Err
		}
		c := e.Response.(*kmsg.FindCoordinatorResponse)
		keep(name, c.NodeID, c.ErrorCode)
	}
	return at, nil
}
