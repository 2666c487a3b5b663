package random

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/history"
	"example.com/readcommitted/conformance/internal/netfault"
)

// faultKinds are the faults of plans as the network has them.
var faultKinds = map[history.Fault]netfault.Kind{
	history.Delay: netfault.Delay, history.Stall: netfault.Stall, history.Drop: netfault.Drop,
	history.Truncate: netfault.Truncate, history.Late: netfault.Late,
}

// faultKeys are the requests of steps.
var faultKeys = map[history.Step]kmsg.Key{
	history.OnAdd: kmsg.AddPartitionsToTxn, history.OnWrite: kmsg.Produce,
	history.OnEnd: kmsg.EndTxn, history.OnInit: kmsg.InitProducerID,
}

// arm has the plan's fault meet the next request of a step.
func (a *actor) arm(plan history.Txn, step history.Step) {
	if a.T.Network != nil && plan.Fault != history.NoFault && plan.On == step {
		a.T.Network.Arm(int16(faultKeys[step]), a.TransactionalID, netfault.Fault{Kind: faultKinds[plan.Fault], Wait: plan.Wait})
	}
}

// disarm takes back a fault whose request was not sent.
func (a *actor) disarm() {
	if a.T.Network != nil {
		a.T.Network.Disarm(a.TransactionalID)
	}
}

// readerFaults are what readers under judgement meet, one in some fetches.
var readerFaults = []netfault.Fault{
	{Kind: netfault.Drop},
	{Kind: netfault.Stall, Wait: 150 * time.Millisecond},
	{Kind: netfault.Truncate},
	{Kind: netfault.Delay, Wait: 80 * time.Millisecond},
}

// readerFaultOneIn is how many of their fetches one is that fails.
const readerFaultOneIn = 6

// readerNetwork is the network of readers under judgement; nil where all works.
func (x *randomRun) readerNetwork() *netfault.Network {
	if !x.wild {
		return nil
	}
	n := netfault.New(x.t.WireConfig().Dial)
	n.Every(int16(kmsg.Fetch), readerFaultOneIn, readerFaults...)
	return n
}

// Sizes of X-04.
const (
	outagePause = 600 * time.Millisecond // instead of historyPause: producers are to be at work all the while
	outageCalm  = 3 * time.Second        // between two outages
	outageTime  = 4 * time.Second        // of one
)

// outageActions are what happens to one broker after the other.
var outageActions = []string{harness.ActionPause, harness.ActionStop, harness.ActionKill}

// gentle is what a transaction comes to while brokers come and go: there is
// nobody whose connection could be left on purpose.
func gentle(t history.Txn) history.Txn {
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

// outage is what happens to brokers, nothing in other scenarios.
func (x *randomRun) outage() []func() {
	if !x.t.BrokerFaultsActive() {
		return nil
	}
	return []func(){x.disturb}
}

// disturb takes one broker after the other away while producers are at work,
// and brings it back.
func (x *randomRun) disturb() {
	t := x.t
	brokers := t.Features().Brokers
	first := t.Rand.IntN(len(brokers))
	for i, action := range outageActions {
		t.Sleep(outageCalm, "producers and readers at work")
		broker := brokers[(first+i)%len(brokers)]
		t.DisableBroker(action, broker)
		t.Sleep(outageTime, "a broker that is away")
		t.RestoreBroker(broker)
		x.outages.Add(1)
	}
}
