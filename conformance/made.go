package conformance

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

// Resources is what a run has made on the cluster, or may have made: the answer never
// came. See [Resources.Observe].
type Resources struct {
	prefix string // of the run's names

	mu     sync.Mutex
	topics []string
	ids    []string
	groups []string
}

func NewResources(prefix string) *Resources { return &Resources{prefix: prefix} }

func (m *Resources) AddTopic(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.topics = append(m.topics, name)
}

func (m *Resources) AddTransactionalID(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ids = append(m.ids, id)
}

func (m *Resources) AddGroup(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.groups = append(m.groups, name)
}

// all is everything that was made, each once.
func (m *Resources) all() (ids, groups, topics []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	once := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	return once(m.ids), once(m.groups), once(m.topics)
}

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
		err := a.SendToCoordinator(ctx, id, TxnCoordinator, req, func(resp kmsg.Response) int16 {
			return resp.(*kmsg.InitProducerIDResponse).ErrorCode
		})
		if !errors.Is(err, kerr.InvalidTransactionTimeout) || timeout < 2*MinTxnTimeout {
			return err
		}
	}
}

// SendToCoordinator sends a request to whoever coordinates a transactional ID or a
// group, until it is taken. code is the error code of an answer.
func (a *Admin) SendToCoordinator(ctx context.Context, key string, kind int8, req kmsg.Request, code func(kmsg.Response) int16) error {
	find := a.features.FindCoordinatorRequest(key, kind)
	return a.untilTaken(ctx, a.bound(retryTimeout), func() (int16, error) {
		e := a.client.Do(ctx, wire.Bootstrap, "cleanup", find)
		if e.Err != nil {
			return 0, e.Err
		}
		found := e.Response.(*kmsg.FindCoordinatorResponse)
		if found.ErrorCode != 0 {
			return found.ErrorCode, nil
		}
		if e = a.client.Do(ctx, found.NodeID, "cleanup", req); e.Err != nil {
			return 0, e.Err
		}
		return code(e.Response), nil
	})
}

// controller is the broker that deletes topics.
func (a *Admin) controller(ctx context.Context) (int32, error) {
	e := a.client.Do(ctx, wire.Bootstrap, "cleanup", a.features.BrokerMetadataRequest())
	if e.Err != nil {
		return wire.Bootstrap, e.Err
	}
	resp := e.Response.(*kmsg.MetadataResponse)
	a.client.Learn(resp)
	return resp.ControllerID, nil
}

// bound is a bound on time, scaled for slow clusters.
func (a *Admin) bound(d time.Duration) time.Duration {
	return time.Duration(float64(d) * a.timeoutScale)
}

// untilTaken does something again, no longer than limit, while the error passes
// with time; broken connections do too. What a cluster does not have, it will
// not have later.
func (a *Admin) untilTaken(ctx context.Context, limit time.Duration, attempt func() (int16, error)) error {
	deadline := time.Now().Add(limit)
	for {
		code, err := attempt()
		switch {
		case err == nil && code == 0:
			return nil
		case err == nil && !IsRetriable(code) && code != kerr.NotController.Code:
			return kerr.ErrorForCode(code)
		case errors.Is(err, wire.ErrUnsupported), errors.Is(err, wire.ErrRefused):
			return err
		case time.Now().After(deadline) || ctx.Err() != nil:
			if err == nil {
				err = kerr.ErrorForCode(code)
			}
			return err
		}
		time.Sleep(RetryBackoff)
	}
}

// Admin sends the requests that belong to a whole run rather than to one scenario.
type Admin struct {
	client       *wire.Client
	features     *Features
	made         *Resources
	timeoutScale float64
}

// NewAdmin returns an Admin that cleans up the given resources. It multiplies its
// timeouts by timeoutScale.
func NewAdmin(client *wire.Client, f *Features, created *Resources, timeoutScale float64) *Admin {
	return &Admin{client: client, features: f, made: created, timeoutScale: timeoutScale}
}

// retryTimeout limits the retries of one request, before scaling.
const retryTimeout = 10 * time.Second

// concurrentAborts is the number of transactional IDs that are cleaned up in parallel.
const concurrentAborts = 8
