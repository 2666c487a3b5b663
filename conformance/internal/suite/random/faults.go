package random

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/history"
	"example.com/readcommitted/conformance/internal/netfault"
)

// faultKinds maps planned faults to network faults.
var faultKinds = map[history.Fault]netfault.Kind{
	history.Delay: netfault.Delay, history.Stall: netfault.Stall, history.Drop: netfault.Drop,
	history.Truncate: netfault.Truncate, history.Late: netfault.Late,
}

// faultKeys maps transaction steps to API keys.
var faultKeys = map[history.Step]kmsg.Key{
	history.OnAdd: kmsg.AddPartitionsToTxn, history.OnWrite: kmsg.Produce,
	history.OnEnd: kmsg.EndTxn, history.OnInit: kmsg.InitProducerID,
}

// arm injects the planned fault, if it targets step, into that step's next
// request.
func (a *actor) arm(plan history.Txn, step history.Step) {
	if a.T.Network != nil && plan.Fault != history.NoFault && plan.On == step {
		a.T.Network.Arm(int16(faultKeys[step]), a.TransactionalID, netfault.Fault{Kind: faultKinds[plan.Fault], Wait: plan.Wait})
	}
}

// disarm cancels a fault whose request was never sent.
func (a *actor) disarm() {
	if a.T.Network != nil {
		a.T.Network.Disarm(a.TransactionalID)
	}
}

// consumerFaults are injected into the fetches of the consumers under test.
var consumerFaults = []netfault.Fault{
	{Kind: netfault.Drop},
	{Kind: netfault.Stall, Wait: 150 * time.Millisecond},
	{Kind: netfault.Truncate},
	{Kind: netfault.Delay, Wait: 80 * time.Millisecond},
}

// consumerFaultInterval is the number of fetches per injected fault.
const consumerFaultInterval = 6

// consumerNetwork returns the faulty network for the consumers under test, or
// nil if the scenario injects no faults.
func (x *randomRun) consumerNetwork() *netfault.Network {
	if !x.faultsEnabled {
		return nil
	}
	n := netfault.New(x.t.WireConfig().Dial)
	n.Every(int16(kmsg.Fetch), consumerFaultInterval, consumerFaults...)
	return n
}

// Timing of X-04.
const (
	outagePause        = 600 * time.Millisecond // replaces historyPause so that producers outlast the outages
	timeBetweenOutages = 3 * time.Second
	outageDuration     = 4 * time.Second
)

// outageActions are applied in order, each to the next broker.
var outageActions = []string{harness.ActionPause, harness.ActionStop, harness.ActionKill}

// withoutDisconnects replaces endings that deliberately drop a connection,
// because the broker may be unreachable during an outage.
func withoutDisconnects(t history.Txn) history.Txn {
	if t.Ending == history.Crash {
		t.Ending = history.Abandon
	}
	if t.Ending == history.CommitAndDisconnect {
		t.Ending = history.Commit
	}
	return t
}

func (x *randomRun) outagesWanted() int64 {
	if !x.t.BrokerFaultsActive() {
		return 0
	}
	return int64(len(outageActions))
}

// outageTasks returns the task that injects broker outages, or nil if the
// scenario has none.
func (x *randomRun) outageTasks() []func() {
	if !x.t.BrokerFaultsActive() {
		return nil
	}
	return []func(){x.injectOutages}
}

// injectOutages disables and restores one broker at a time while the producers
// run.
func (x *randomRun) injectOutages() {
	t := x.t
	brokers := t.Features().Brokers
	first := t.Rand.IntN(len(brokers))
	for i, action := range outageActions {
		t.Sleep(timeBetweenOutages, "producers and consumers to make progress")
		broker := brokers[(first+i)%len(brokers)]
		t.DisableBroker(action, broker)
		t.Sleep(outageDuration, "the end of a broker outage")
		t.RestoreBroker(broker)
		x.outages.Add(1)
	}
}
