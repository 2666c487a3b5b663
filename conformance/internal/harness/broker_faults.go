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

// What a hook does to a broker.
const (
	ActionKill   = "kill"
	ActionStop   = "stop"
	ActionStart  = "start"
	ActionPause  = "pause"
	ActionResume = "resume"
)

// hookLimit bounds one action of the hook.
const hookLimit = 2 * time.Minute

// hook has something done to a broker. It is never cut short by the end of a
// scenario or of the run: half of an action would leave nobody knows what.
func (r *Runner) hook(ctx context.Context, action string, broker int32) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Duration(float64(hookLimit)*max(r.options.TimeoutScale, 1)))
	defer cancel()
	if err := r.options.Hook(ctx, action, broker); err != nil {
		return fmt.Errorf("the hook could not %s broker %d: %w", action, broker, err)
	}
	return nil
}

// RunHook does something to a broker. From the first time on, the scenario takes it
// for ordinary that brokers do not answer. If the hook fails, the script ends.
func (t *T) RunHook(action string, broker int32) {
	t.TolerateBrokerFaults()
	undone := action == ActionStart || action == ActionResume
	if !undone {
		t.noteDown(broker, action) // whatever becomes of it
	}
	if err := t.run.hook(t.ctx, action, broker); err != nil {
		t.Inconclusivef("%v", err)
	}
	if undone {
		t.noteDown(broker, "")
	}
}

// noteDown remembers what was done to a broker; "" when it is undone.
func (t *T) noteDown(broker int32, action string) {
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

// downNow are the brokers that a hook took away, and how.
func (t *T) downNow() map[int32]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.down)
}

// restore has every broker run again that the script left stopped or paused,
// however the script ended, and waits until these answer. What did not work
// stands in the report among the things left behind.
func (t *T) restore() {
	left := t.downNow()
	ctx := context.WithoutCancel(t.ctx)
	for _, broker := range slices.Sorted(maps.Keys(left)) {
		undo := ActionStart
		if left[broker] == ActionPause {
			undo = ActionResume
		}
		limit, err := hookLimit, t.run.hook(ctx, undo, broker)
		if err != nil {
			limit = glance // perhaps it had never been away
		}
		answers := t.run.answersAgain(ctx, broker, time.Duration(float64(limit)*max(t.run.options.TimeoutScale, 1)))
		if err = cmp.Or(err, answers); answers != nil {
			t.run.reportBrokerDown(fmt.Sprintf("broker %d, after the %s of %s: %v", broker, left[broker], t.Case.ID, err))
			continue
		}
		t.noteDown(broker, "")
	}
}

// answersAgain waits until a broker lets clients in.
func (r *Runner) answersAgain(ctx context.Context, broker int32, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := r.answersNow(ctx, broker)
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(wire.RetryBackoff)
	}
}

// glance bounds a look at whether a broker answers.
const glance = 2 * time.Second

// answersNow is nil if a broker answers a client that comes anew.
func (r *Runner) answersNow(ctx context.Context, broker int32) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(float64(glance)*max(r.options.TimeoutScale, 1)))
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
func (t *T) Ping(broker int32) error { return t.run.answersNow(t.ctx, broker) }

// While brokers come and go, everything may take longer: until a broker is held
// for dead, until its partitions have other leaders, until markers have their
// replicas. Brokers of default settings need 9 s for the first alone.
const roughPatience = 6

// roughAnswer bounds an exchange while brokers come and go, beside what its
// request lets the broker wait: one that is paused never answers.
const roughAnswer = 5 * time.Second

// TolerateBrokerFaults has the scenario take it for ordinary that brokers do not
// answer.
func (t *T) TolerateBrokerFaults() {
	if !t.BrokerFaultsActive() {
		t.Controller() // so that every broker's address is known
		t.brokerFaultsActive.Store(true)
	}
}

// outage reports whether an exchange had no answer for a reason that passes
// with time, because brokers come and go.
func (t *T) outage(err error) bool {
	return t.BrokerFaultsActive() && t.ctx.Err() == nil &&
		(errors.Is(err, wire.ErrDisconnected) || errors.Is(err, wire.ErrTimeout) || errors.Is(err, wire.ErrUnreachable))
}

// exchange sends one request on a lane of the trial.
func (t *T) exchange(broker int32, lane string, wait time.Duration, req kmsg.Request) *wire.Exchange {
	if !t.BrokerFaultsActive() {
		return t.Client.Do(t.ctx, broker, lane, req)
	}
	ctx, cancel := context.WithTimeout(t.ctx, wait+time.Duration(float64(roughAnswer)*t.timeoutScale))
	defer cancel()
	if broker != wire.Bootstrap {
		return t.Client.Do(ctx, broker, lane, req)
	}
	return t.Client.Do(ctx, t.somebody(), lane, req)
}

// somebody is a broker to ask what any broker knows: not one that a hook took
// away, and another one each time that one did not answer.
func (t *T) somebody() int32 {
	down := t.downNow()
	up := slices.DeleteFunc(slices.Clone(t.Features().Brokers), func(b int32) bool { return down[b] != "" })
	if len(up) == 0 {
		return wire.Bootstrap
	}
	return up[int(t.turns.Load())%len(up)]
}

// anybody sends a request that any broker answers, until one does.
func (t *T) anybody(lane string, req kmsg.Request) *wire.Exchange {
	var e *wire.Exchange
	t.WaitUntil(t.Scale(SettleTimeout), "a broker that answers", func() bool {
		e = t.exchange(wire.Bootstrap, lane, 0, req)
		if t.outage(e.Err) {
			t.turns.Add(1)
			return false
		}
		return true
	})
	return e
}

// DisableBroker stops a broker in some way, and ends the script if it answers all
// the same.
func (t *T) DisableBroker(action string, broker int32) {
	t.RunHook(action, broker)
	gone := t.WaitUntil(t.Scale(LSOTimeout), fmt.Sprintf("the end of broker %d", broker), func() bool {
		return t.Ping(broker) != nil
	})
	t.Precondition(gone, "broker %d answers after the %s of the hook", broker, action)
	if !gone {
		t.Inconclusivef("broker %d answers after the %s of the hook", broker, action)
	}
}

// RestoreBroker undoes DisableBroker, and waits until the cluster is whole.
func (t *T) RestoreBroker(broker int32) {
	action := ActionStart
	if t.downNow()[broker] == ActionPause {
		action = ActionResume
	}
	t.RunHook(action, broker)
	t.WaitClusterHealthy()
}

// ReplicaSyncTimeout bounds the time until replicas follow again, beside roughPatience.
const ReplicaSyncTimeout = 20 * time.Second

// WaitClusterHealthy waits until every broker is there, and every partition of the trial has
// a leader and all of its replicas in sync. Transactions themselves lie in a
// topic of the cluster's own, which is looked at if it may be.
func (t *T) WaitClusterHealthy() {
	why := ""
	if !t.WaitUntil(t.Scale(ReplicaSyncTimeout), "a whole cluster", func() bool {
		why = t.clusterProblem()
		return why == ""
	}) {
		t.InconclusiveCausef(CauseUnavailable, "the cluster does not become whole again: %s", why)
	}
}

// transactionLog is the topic in which Apache Kafka keeps transactions.
const transactionLog = "__transaction_state"

func (t *T) clusterProblem() string {
	for _, b := range t.Features().Brokers {
		if err := t.Ping(b); err != nil {
			return fmt.Sprintf("broker %d: %v", b, err)
		}
	}
	t.mu.Lock()
	topics := append(slices.Clone(t.topics), transactionLog)
	for _, p := range t.order { // of topics that scenarios share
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
