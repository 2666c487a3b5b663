package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// listOffsetsMutants ignore the isolation level in ListOffsets.
var listOffsetsMutants = []Mutant{
	{
		Number: 23, Name: "ListOffsets ignores the isolation level", Kills: []string{"L-05", "L-11"},
		Make: func() Damage { return listUncommitted(func(int64) bool { return true }) },
	},
	{
		Number: 123, Name: "ListOffsets by timestamp ignores the isolation level", Warns: []string{"L-05"},
		Make: func() Damage { return listUncommitted(func(timestamp int64) bool { return timestamp >= 0 }) },
	},
	{
		Number: 126, Name: "ListOffsets for the max timestamp ignores the isolation level", Warns: []string{"L-05"},
		Make: func() Damage { return listUncommitted(func(timestamp int64) bool { return timestamp == -3 }) },
	},
}

// listUncommitted switches ListOffsets requests with a matching timestamp to
// read_uncommitted.
func listUncommitted(match func(timestamp int64) bool) Damage {
	return Damage{
		Keys: []kmsg.Key{kmsg.ListOffsets},
		Request: func(c *Call) {
			req := c.Request.(*kmsg.ListOffsetsRequest)
			for _, topic := range req.Topics {
				for _, p := range topic.Partitions {
					if match(p.Timestamp) {
						req.IsolationLevel = model.ReadUncommitted
					}
				}
			}
		},
	}
}
