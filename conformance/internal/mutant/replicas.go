package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// replicaMutants each add one fault to [CorrectReplicas].
var replicaMutants = []Mutant{
	{
		Number: 271, Name: "a follower's list is empty if the response ends inside an aborted transaction", Replicas: true,
		Kills: []string{"N-01", "N-02", "N-03", "N-05", "N-06", "N-07", "N-08", "N-10"},
		NewFault: func() Fault {
			return onCorrectReplicas(onOtherBroker(func(f fetchPartition, l *model.Log) {
				if b := f.batches(); len(b) > 1 && l.Outcome(l.Search(b[len(b)-1].Base)) == model.Aborted {
					f.AbortedTransactions = nil
				}
			}))
		},
	},
	{
		Number: 272, Name: "a follower's LSO stays at an aborted transaction", Replicas: true, Kills: []string{"N-04"},
		NewFault: func() Fault {
			return onCorrectReplicas(onOtherBroker(func(f fetchPartition, l *model.Log) {
				if aborted := l.AllowedAborts(0); f.readCommitted && len(aborted) > 0 {
					f.setLSO(l, aborted[0].FirstOffset)
				}
			}))
		},
	},
	{
		Number: 273, Name: "a moved partition acquires an aborted offset", Replicas: true, Kills: []string{"N-09"},
		NewFault: func() Fault { return onCorrectReplicas(editShareFetch(sharePartition.acquireAborted)) },
	},
}

// CorrectReplicas hides the known faults of Apache Kafka's replicas, so that the scenarios of
// family N have a cluster to pass on. It derives each list of aborted transactions from the log,
// keeps markers for a day, and lets a ShareFetch reach the end of a short log.
func CorrectReplicas() Fault {
	relist := onCommittedWithLog(func(f fetchPartition, _ []model.Batch, l *model.Log) { f.relist(l) })
	return Fault{
		Keys:     []kmsg.Key{kmsg.Fetch, kmsg.ShareFetch, kmsg.CreateTopics},
		Request:  avoidReplicaFaults,
		Response: relist.applyToResponse,
	}
}

// relist derives the response's aborted transactions from l.
func (f fetchPartition) relist(l *model.Log) {
	batches := f.batches()
	if len(batches) == 0 {
		return
	}
	f.AbortedTransactions = []abortedTxn{}
	for _, e := range l.RequiredAborts(f.fetchOffset, batches[len(batches)-1].Last+1) {
		f.addAborted(e.ProducerID, e.FirstOffset)
	}
}

func avoidReplicaFaults(c *Call) {
	switch req := c.Request.(type) {
	case *kmsg.ShareFetchRequest:
		req.MaxBytes = 1 << 20
	case *kmsg.CreateTopicsRequest:
		for _, topic := range req.Topics {
			for i := range topic.Configs {
				if topic.Configs[i].Name == "delete.retention.ms" {
					topic.Configs[i].Value = new("86400000")
				}
			}
		}
	}
}

// onCorrectReplicas applies a fault in Fetch or ShareFetch responses after [CorrectReplicas].
func onCorrectReplicas(fault Fault) Fault {
	correct := CorrectReplicas()
	return Fault{Keys: correct.Keys, Request: correct.Request, Response: func(c *Call) {
		correct.Response(c)
		fault.applyToResponse(c)
	}}
}

func (f Fault) applyToResponse(c *Call) {
	if slices.Contains(f.Keys, kmsg.Key(c.Request.Key())) {
		f.Response(c)
	}
}
