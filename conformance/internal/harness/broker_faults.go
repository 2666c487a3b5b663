package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// Actions that the hook performs on a broker.
const (
	ActionKill   = "kill"
	ActionStop   = "stop"
	ActionStart  = "start"
	ActionPause  = "pause"
	ActionResume = "resume"
)

// hookTimeout is the timeout for one hook action.
const hookTimeout = 2 * time.Minute

// hook runs a hook action. It ignores cancellation of ctx, because an
// interrupted action would leave the broker in an unknown state.
func (r *Runner) hook(ctx context.Context, action string, broker int32) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Duration(float64(hookTimeout)*max(r.options.TimeoutScale, 1)))
	defer cancel()
	if err := r.options.Hook(ctx, action, broker); err != nil {
		return fmt.Errorf("the hook could not %s broker %d: %w", action, broker, err)
	}
	return nil
}

// RunHook runs a hook action on a broker and stops the scenario if it fails. It
// implies TolerateBrokerFaults.
func (t *T) RunHook(action string, broker int32) {
	t.TolerateBrokerFaults()
	undone := action == ActionStart || action == ActionResume
	if !undone {
		t.setBrokerDown(broker, action) // even a failed action may take the broker down
	}
	if err := t.run.hook(t.ctx, action, broker); err != nil {
		t.Inconclusivef("%v", err)
	}
	if undone {
		t.setBrokerDown(broker, "")
	}
}

// setBrokerDown records the action that took a broker down. An empty action marks the
// broker as up.
func (t *T) setBrokerDown(broker int32, action string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.down == nil {
		t.down = map[int32]string{}
	}
	switch {
	case action == "":
		delete(t.down, broker)
	case action == ActionPause && t.down[broker] != "": // a stopped broker cannot be resumed
	default:
		t.down[broker] = action
	}
}

// downBrokers returns the brokers that are down, each with the action that caused it.
func (t *T) downBrokers() map[int32]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.down)
}

// restoreBrokers starts or resumes every broker that the scenario left down, regardless
// of its outcome, and waits for each to accept connections. Brokers that stay
// down are reported as leftovers.
func (t *T) restoreBrokers() {
	left := t.downBrokers()
	ctx := context.WithoutCancel(t.ctx)
	for _, broker := range slices.Sorted(maps.Keys(left)) {
		undo := ActionStart
		if left[broker] == ActionPause {
			undo = ActionResume
		}
		limit := hookTimeout
		err := t.run.hook(ctx, undo, broker)
		if err != nil {
			limit = pingTimeout // the broker may never have gone down
		}
		pingErr := t.run.waitBrokerUp(ctx, broker, time.Duration(float64(limit)*max(t.run.options.TimeoutScale, 1)))
		if err = cmp.Or(err, pingErr); pingErr != nil {
			t.run.reportBrokerDown(fmt.Sprintf("broker %d, after %s in %s: %v", broker, left[broker], t.Case.ID, err))
			continue
		}
		t.setBrokerDown(broker, "")
	}
}

// waitBrokerUp waits until a broker accepts connections.
func (r *Runner) waitBrokerUp(ctx context.Context, broker int32, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := r.ping(ctx, broker)
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(wire.RetryBackoff)
	}
}

// pingTimeout is the timeout for one connection attempt.
const pingTimeout = 2 * time.Second

// ping returns nil if the broker accepts a new connection.
func (r *Runner) ping(ctx context.Context, broker int32) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(float64(pingTimeout)*max(r.options.TimeoutScale, 1)))
	defer cancel()
	conn, err := r.client.Dial(ctx, broker)
	if err != nil {
		return err
	}
	conn.Close()
	return nil
}

func (r *Runner) reportBrokerDown(message string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.brokersDown = append(r.brokersDown, message)
}

// Ping returns nil if the broker accepts a new connection.
func (t *T) Ping(broker int32) error { return t.run.ping(t.ctx, broker) }

// brokerFaultTimeoutScale multiplies timeouts during broker faults, to allow for failure
// detection, leader election and marker replication. With default broker
// settings, failure detection alone takes 9 s.
const brokerFaultTimeoutScale = 6

// brokerFaultRequestTimeout is the request timeout during broker faults, added to the
// request's own wait time. A paused broker never responds.
const brokerFaultRequestTimeout = 5 * time.Second

// TolerateBrokerFaults makes the rest of the scenario treat unresponsive brokers
// as expected.
func (t *T) TolerateBrokerFaults() {
	if !t.BrokerFaultsActive() {
		t.Controller() // load every broker's address
		t.brokerFaultsActive.Store(true)
	}
}

// isExpectedOutage reports whether err is a transient transport error during broker faults.
func (t *T) isExpectedOutage(err error) bool {
	transient := errors.Is(err, wire.ErrDisconnected) || errors.Is(err, wire.ErrTimeout) || errors.Is(err, wire.ErrUnreachable)
	return transient && t.BrokerFaultsActive() && t.ctx.Err() == nil
}

// exchange sends one request on the connection named by lane.
func (t *T) exchange(broker int32, lane string, wait time.Duration, req kmsg.Request) *wire.Exchange {
	if !t.BrokerFaultsActive() {
		return t.Client.Do(t.ctx, broker, lane, req)
	}
	ctx, cancel := context.WithTimeout(t.ctx, wait+time.Duration(float64(brokerFaultRequestTimeout)*t.timeoutScale))
	defer cancel()
	if broker != wire.Bootstrap {
		return t.Client.Do(ctx, broker, lane, req)
	}
	return t.Client.Do(ctx, t.pickBroker(), lane, req)
}

// pickBroker picks a broker that the hook has not taken down. It rotates to the
// next broker after each failed request.
func (t *T) pickBroker() int32 {
	down := t.downBrokers()
	up := slices.DeleteFunc(slices.Clone(t.Features().Brokers), func(b int32) bool { return down[b] != "" })
	if len(up) == 0 {
		return wire.Bootstrap
	}
	return up[int(t.nextBroker.Load())%len(up)]
}

// sendToAnyBroker sends a request that any broker can serve, trying brokers until one
// responds.
func (t *T) sendToAnyBroker(lane string, req kmsg.Request) *wire.Exchange {
	var e *wire.Exchange
	t.WaitUntil(t.Scale(SettleTimeout), "a response from any broker", func() bool {
		e = t.exchange(wire.Bootstrap, lane, 0, req)
		if t.isExpectedOutage(e.Err) {
			t.nextBroker.Add(1)
			return false
		}
		return true
	})
	return e
}

// DisableBroker kills, stops or pauses a broker. It stops the scenario if the
// broker keeps responding.
func (t *T) DisableBroker(action string, broker int32) {
	t.RunHook(action, broker)
	gone := t.WaitUntil(t.Scale(LSOTimeout), fmt.Sprintf("the outage of broker %d", broker), func() bool {
		return t.Ping(broker) != nil
	})
	t.Precondition(gone, "broker %d still responds after the hook's %s action", broker, action)
	if !gone {
		t.Inconclusivef("broker %d still responds after the hook's %s action", broker, action)
	}
}

// RestoreBroker undoes DisableBroker and waits until the cluster is healthy.
func (t *T) RestoreBroker(broker int32) {
	action := ActionStart
	if t.downBrokers()[broker] == ActionPause {
		action = ActionResume
	}
	t.RunHook(action, broker)
	t.WaitClusterHealthy()
}

// ReplicaSyncTimeout is the time allowed for replicas to rejoin the ISR, before
// scaling by brokerFaultTimeoutScale.
const ReplicaSyncTimeout = 20 * time.Second

// WaitClusterHealthy waits until every broker is up and every partition of the
// scenario has a leader and a full ISR. It also checks the transaction state
// topic if its metadata is accessible.
func (t *T) WaitClusterHealthy() {
	why := ""
	if !t.WaitUntil(t.Scale(ReplicaSyncTimeout), "a healthy cluster", func() bool {
		why = t.clusterProblem()
		return why == ""
	}) {
		t.InconclusiveCausef(CauseUnavailable, "the cluster did not recover: %s", why)
	}
}

// transactionLog is the topic in which Apache Kafka stores transaction state.
const transactionLog = "__transaction_state"

func (t *T) clusterProblem() string {
	for _, b := range t.Features().Brokers {
		if err := t.Ping(b); err != nil {
			return fmt.Sprintf("broker %d: %v", b, err)
		}
	}
	t.mu.Lock()
	topics := append(slices.Clone(t.topics), transactionLog)
	for _, p := range t.order { // includes partitions of shared topics
		topics = append(topics, p.Topic)
	}
	t.mu.Unlock()
	slices.Sort(topics)
	for _, topic := range slices.Compact(topics) {
		for _, p := range t.TopicMetadata(topic).Partitions {
			if p.ErrorCode != 0 || p.Leader < 0 || len(p.ISR) < len(p.Replicas) {
				return fmt.Sprintf("%s/%d: leader %d, replicas %v, in sync %v", topic, p.Partition, p.Leader, p.Replicas, p.ISR)
			}
		}
	}
	return ""
}

// BrokerFaultsActive reports whether the scenario has begun to stop or pause brokers.
func (t *T) BrokerFaultsActive() bool { return t.brokerFaultsActive.Load() }
