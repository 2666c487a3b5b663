package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// leaderlessMutants misbehave only after a partition has had no leader.
var leaderlessMutants = []Mutant{
	{
		Number: 274, Name: "no ABORT marker for a partition without a leader", Kills: []string{"E-01"}, Leaderless: true,
		NewFault: func() Fault { return dropLeaderlessMarkers(model.AbortMarker) },
	},
	{
		Number: 275, Name: "no COMMIT marker for a partition without a leader", Kills: []string{"E-01"}, Leaderless: true,
		NewFault: func() Fault { return dropLeaderlessMarkers(model.CommitMarker) },
	},
}

// dropLeaderlessMarkers hides the first marker of a producer that sent EndTxn while the partition had
// no leader, if the marker is of the given kind. The producer's next marker then ends the transaction.
func dropLeaderlessMarkers(kind model.Kind) Fault {
	leaderless := map[model.Partition]bool{}
	ended := map[model.Partition][]int64{} // producer IDs
	hide := onFetchWithLog(func(f fetchPartition, l *model.Log) {
		left := slices.Clone(l.Batches)
		var lost []int64
		for _, id := range ended[f.partition] {
			if markers := l.Markers(id); len(markers) > 0 && left[markers[0]].Kind == kind {
				left[markers[0]].Kind = model.EmptyControl
				lost = append(lost, left[markers[0]].Base)
			}
		}
		f.replaceBatches(func(b model.Batch) bool { return slices.Contains(lost, b.Base) }, emptied)
		if f.readCommitted {
			f.relist(model.NewLog(l.Partition, 0, l.End, left))
		}
	})
	return Fault{Keys: []kmsg.Key{kmsg.Metadata, kmsg.EndTxn, kmsg.Fetch}, Response: func(c *Call) {
		switch resp := c.Response.(type) {
		case *kmsg.MetadataResponse:
			for _, topic := range resp.Topics {
				for _, p := range topic.Partitions {
					// Fetch names a topic by its ID.
					leaderless[model.Partition{Topic: string(topic.TopicID[:]), Index: p.Partition}] = p.Leader < 0
				}
			}
		case *kmsg.EndTxnResponse:
			for p, noLeader := range leaderless {
				if noLeader {
					ended[p] = append(ended[p], c.Request.(*kmsg.EndTxnRequest).ProducerID)
				}
			}
		default:
			hide.Response(c)
		}
	}}
}
