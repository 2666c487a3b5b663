package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Mutant is a simulated broker bug and the scenarios that must detect it.
type Mutant struct {
	Number int
	Name   string
	Kills  []string // IDs of the scenarios that must fail, or warn if their class is SHOULD

	// Warns lists the scenarios that must warn, because the fault violates only a
	// minor assertion in them.
	Warns []string
	// Readers routes only the consumers under test through the proxy, which
	// simulates a consumer bug.
	Readers bool
	// Second is true if the fault is observable only with transaction version 2.
	Second bool
	// Brokers is the required cluster size. The default is 1.
	Brokers int
	// Slow multiplies the scenario timeouts, to speed up mutants that are detected
	// by a timeout. The default is 1.
	Slow float64
	// Make returns the fault with fresh state.
	Make func() Damage
}

// All returns every mutant, grouped by subject.
func All() []Mutant {
	return slices.Concat(abortedListMutants, lsoMutants, protocolMutants, batchMutants, requestMutants, markerMutants, fencingMutants, txnV2Mutants, txnOffsetMutants, storageMutants, failoverMutants, intermittentMutants, consumerMutants)
}

// fetchPartition is one partition of a Fetch response, with its request
// parameters.
type fetchPartition struct {
	*kmsg.FetchResponseTopicPartition
	partition         model.Partition // Topic holds the topic ID in v13 and later
	fetchOffset       int64
	readCommitted     bool
	version           int16
	limitedByMaxBytes bool // the request's MaxBytes is less than PartitionMaxBytes
}

// batches returns the batches up to the first partial or malformed one.
func (f fetchPartition) batches() []model.Batch {
	batches, _, _ := model.Parse(f.RecordBatches)
	return batches
}

// setBatches replaces the partition's record data.
func (f fetchPartition) setBatches(batches []model.Batch) {
	var raw []byte
	for _, b := range batches {
		raw = append(raw, b.Raw...)
	}
	f.RecordBatches = raw
}

// onFetch returns a fault that mutates every error-free partition of each Fetch
// response.
func onFetch(mutate func(fetchPartition)) Damage {
	return Damage{
		Keys: []kmsg.Key{kmsg.Fetch},
		Response: func(c *Call) {
			req := c.Request.(*kmsg.FetchRequest)
			eachFetched(req, c.Response.(*kmsg.FetchResponse), mutate)
		},
	}
}

// onCommitted is like onFetch but applies only at read_committed.
func onCommitted(mutate func(fetchPartition)) Damage {
	return onFetch(func(f fetchPartition) {
		if f.readCommitted {
			mutate(f)
		}
	})
}

func eachFetched(req *kmsg.FetchRequest, resp *kmsg.FetchResponse, fn func(fetchPartition)) {
	for i := range resp.Topics {
		topic := &resp.Topics[i]
		for k := range topic.Partitions {
			p := &topic.Partitions[k]
			if p.ErrorCode != 0 {
				continue
			}
			f := fetchPartition{
				FetchResponseTopicPartition: p, readCommitted: req.IsolationLevel == model.ReadCommitted, version: resp.Version,
				partition: model.Partition{Topic: topic.Topic, Index: p.Partition}, fetchOffset: -1,
			}
			if topic.Topic == "" {
				f.partition.Topic = string(topic.TopicID[:])
			}
			for _, reqTopic := range req.Topics {
				for _, reqPartition := range reqTopic.Partitions {
					if reqPartition.Partition == p.Partition && (reqTopic.Topic == topic.Topic && topic.Topic != "" || reqTopic.TopicID == topic.TopicID && topic.Topic == "") {
						f.fetchOffset = reqPartition.FetchOffset
						f.limitedByMaxBytes = req.MaxBytes < reqPartition.PartitionMaxBytes
					}
				}
			}
			fn(f)
		}
	}
}
