package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// requestMutants misbehave for certain request versions, limits or fetch
// sessions.
var requestMutants = []Mutant{
	{
		Number: 41, Name: "incremental responses omit the partition", Kills: []string{"P-07"},
		Make: func() Damage {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if incremental(req) {
					resp.Topics = nil
				}
			})
		},
	},
	{
		Number: 102, Name: "no data if the first batch exceeds PartitionMaxBytes", Kills: []string{"P-13", "P-09"},
		Make: func() Damage {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				eachFetched(req, resp, func(f fetchPartition) {
					batches := f.batches()
					if f.fetchOffset > 0 && len(batches) > 0 && len(batches[0].Raw) > int(partitionMaxBytes(req, f.partition)) {
						f.RecordBatches = nil
					}
				})
			})
		},
	},
	{
		Number: 106, Name: "no topics in the response if MaxWaitMillis is 0", Kills: []string{"P-15"},
		Make: func() Damage {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if req.MaxWaitMillis == 0 {
					resp.Topics = nil
				}
			})
		},
	},
	{
		Number: 108, Name: "incremental responses omit aborted transactions", Kills: []string{"P-07"},
		Make: func() Damage {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if incremental(req) {
					eachFetched(req, resp, func(f fetchPartition) { f.AbortedTransactions = nil })
				}
			})
		},
	},
	{
		Number: 109, Name: "no isolation in Fetch up to v11", Kills: []string{"P-06"},
		Make: func() Damage {
			return Damage{Keys: []kmsg.Key{kmsg.Fetch}, Request: func(c *Call) {
				if req := c.Request.(*kmsg.FetchRequest); req.Version <= 11 {
					req.IsolationLevel = model.ReadUncommitted
				}
			}}
		},
	},
	{
		Number: 110, Name: "no isolation in ListOffsets up to v5", Kills: []string{"P-06"},
		Make: func() Damage {
			return Damage{Keys: []kmsg.Key{kmsg.ListOffsets}, Request: func(c *Call) {
				if req := c.Request.(*kmsg.ListOffsetsRequest); req.Version <= 5 {
					req.IsolationLevel = model.ReadUncommitted
				}
			}}
		},
	},
	{
		Number: 112, Name: "incremental responses lose the first of several batches", Kills: []string{"P-07"},
		Make: func() Damage {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if !incremental(req) {
					return
				}
				eachFetched(req, resp, func(f fetchPartition) {
					if batches := f.batches(); len(batches) > 1 {
						f.setBatches(batches[1:])
					}
				})
			})
		},
	},
	{
		Number: 113, Name: "first batch truncated at PartitionMaxBytes", Kills: []string{"P-13", "P-09"},
		Make: func() Damage {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				eachFetched(req, resp, func(f fetchPartition) {
					if limit := int(partitionMaxBytes(req, f.partition)); f.fetchOffset >= 0 && len(f.RecordBatches) > limit {
						f.RecordBatches = f.RecordBatches[:limit]
					}
				})
			})
		},
	},
}

// onFetchResponse mutates whole Fetch responses.
func onFetchResponse(mutate func(*kmsg.FetchRequest, *kmsg.FetchResponse)) Damage {
	return Damage{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *Call) {
		mutate(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse))
	}}
}

// incremental reports whether req continues a fetch session.
func incremental(req *kmsg.FetchRequest) bool { return req.SessionID != 0 && req.SessionEpoch > 0 }

// partitionMaxBytes returns the request's size limit for p, or 0 if p is absent.
func partitionMaxBytes(req *kmsg.FetchRequest, p model.Partition) int32 {
	for _, topic := range req.Topics {
		for _, reqPartition := range topic.Partitions {
			if reqPartition.Partition == p.Index && (topic.Topic == p.Topic || string(topic.TopicID[:]) == p.Topic) {
				return reqPartition.PartitionMaxBytes
			}
		}
	}
	return 0
}
