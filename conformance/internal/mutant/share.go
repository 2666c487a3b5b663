package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// shareMutants corrupt the broker's filter for share groups.
var shareMutants = []Mutant{
	{
		Number: 264, Name: "ShareFetch acquires an aborted offset", Kills: []string{"G-01", "G-02", "G-03", "G-04", "G-08", "G-09"},
		NewFault: func() Fault { return editShareFetch(sharePartition.acquireAborted) },
	},
	{
		Number: 265, Name: "a redelivery acquires an aborted offset", Kills: []string{"G-05", "G-06"},
		NewFault: func() Fault {
			return editShareFetch(func(p sharePartition) {
				if slices.ContainsFunc(p.AcquiredRecords, func(r acquiredRange) bool { return r.DeliveryCount > 1 }) {
					p.acquireAborted()
				}
			})
		},
	},
	{
		Number: 266, Name: "a new leader acquires an aborted offset", Kills: []string{"G-07"}, Brokers: 3,
		NewFault: func() Fault {
			leaders := map[int32]bool{}
			return editShareFetch(func(p sharePartition) {
				leaders[p.upstream.call.Broker] = true
				if len(leaders) > 1 {
					p.acquireAborted()
				}
			})
		},
	},
	{
		Number: 267, Name: "ShareFetch passes the LSO", Kills: []string{"G-02"},
		NewFault: func() Fault { return editShareFetch(sharePartition.acquireUnstable) },
	},
	{
		Number: 268, Name: "ShareFetch drops a committed offset", Kills: []string{"G-01"}, TimeoutScale: 0.5,
		NewFault: func() Fault {
			return editShareFetch(func(p sharePartition) {
				if r := &p.AcquiredRecords[0]; r.FirstOffset == 0 && r.LastOffset > 0 {
					r.FirstOffset = 1
				}
			})
		},
	},
	{
		Number: 269, Name: "ShareFetch omits the batches that it acquires", Kills: []string{"G-01"},
		NewFault: func() Fault { return editShareFetch(func(p sharePartition) { p.Records = []byte{} }) },
	},
	{
		Number: 270, Name: "a share group's lag counts the last marker", Kills: []string{"G-12"}, TimeoutScale: 0.5,
		NewFault: func() Fault { return Fault{Keys: []kmsg.Key{kmsg.DescribeShareGroupOffsets}, Response: raiseShareLag} },
	},
}

type acquiredRange = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

// sharePartition is a partition of a ShareFetch response that has acquired something.
type sharePartition struct {
	*kmsg.ShareFetchResponseTopicPartition
	upstream upstreamPartition
}

func editShareFetch(edit func(sharePartition)) Fault {
	return Fault{Keys: []kmsg.Key{kmsg.ShareFetch}, Response: func(c *Call) {
		for _, topic := range c.Response.(*kmsg.ShareFetchResponse).Topics {
			for i := range topic.Partitions {
				if p := &topic.Partitions[i]; len(p.AcquiredRecords) > 0 {
					edit(sharePartition{p, upstreamPartition{call: c, topicID: topic.TopicID, index: p.Partition, version: 13}})
				}
			}
		}
	}}
}

// acquireAborted adds an offset of the last aborted batch, in a log that starts at 0.
func (p sharePartition) acquireAborted() {
	ends := p.upstream.read(model.ReadCommitted, 0)
	if ends == nil {
		return
	}
	l := p.upstream.log(ends.LastStableOffset)
	for i := range slices.Backward(l.Batches) {
		if b := &l.Batches[i]; l.Outcome(i) == model.Aborted && b.Count > 0 {
			p.acquire(b)
			return
		}
	}
}

// acquireUnstable adds the first offset of an open transaction.
func (p sharePartition) acquireUnstable() {
	ends := p.upstream.read(model.ReadCommitted, 0)
	if ends == nil {
		return
	}
	if open := p.upstream.batches(ends.LastStableOffset, ends.HighWatermark); len(open) > 0 {
		p.acquire(&open[0])
	}
}

func (p sharePartition) acquire(b *model.Batch) {
	p.Records = slices.Concat(p.Records, b.Raw)
	p.AcquiredRecords = append(p.AcquiredRecords, acquiredRange{FirstOffset: b.Base, LastOffset: b.Base, DeliveryCount: 1})
}

func raiseShareLag(c *Call) {
	for _, group := range c.Response.(*kmsg.DescribeShareGroupOffsetsResponse).Groups {
		for _, topic := range group.Topics {
			for i := range topic.Partitions {
				topic.Partitions[i].Lag++
			}
		}
	}
}
