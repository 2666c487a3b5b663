package mutant

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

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

type abortedTxn = kmsg.FetchResponseTopicPartitionAbortedTransaction

// setLSO sets the LSO and adjusts the batches and aborted transactions to match.
func (f fetchPartition) setLSO(l *model.Log, lso int64) {
	batches := f.batches()
	end := f.fetchOffset
	if n := len(batches); n > 0 {
		end = batches[n-1].Last + 1
	}
	if end >= f.LastStableOffset {
		for i := l.Search(max(end, f.fetchOffset)); i < len(l.Batches) && l.Batches[i].Base < lso; i++ {
			batches = append(batches, l.Batches[i])
		}
	}
	batches = slices.DeleteFunc(batches, func(b model.Batch) bool { return b.Last >= lso })
	f.setBatches(batches)
	f.LastStableOffset = lso
	f.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
	for _, e := range l.RequiredAborts(f.fetchOffset, lso) {
		f.addAborted(e.ProducerID, e.FirstOffset)
	}
}

// flipAborts turns matching abort markers into commit markers.
func (f fetchPartition) flipAborts(match func(model.Batch) bool) {
	batches := f.batches()
	for i, b := range batches {
		if b.Kind == model.AbortMarker && match(b) {
			batches[i].Raw = flipped(b)
		}
	}
	f.setBatches(batches)
}

// removeAborted removes matching producers from the aborted transactions.
func (f fetchPartition) removeAborted(match func(producerID int64) bool) {
	kept := f.AbortedTransactions[:0:0]
	for _, e := range f.AbortedTransactions {
		if !match(e.ProducerID) {
			kept = append(kept, e)
		}
	}
	f.AbortedTransactions = kept
}

// firstRequiredAbort returns the index of the first aborted transaction with
// data in the response, or -1.
func (f fetchPartition) firstRequiredAbort() int {
	batches := f.batches()
	for i, e := range f.AbortedTransactions {
		for k := range batches {
			b := &batches[k]
			if b.ProducerID != e.ProducerID || b.Last < e.FirstOffset {
				continue
			}
			if b.Control() {
				break
			}
			return i
		}
	}
	return -1
}

// listsProducer reports whether b's producer is among the aborted transactions.
func (f fetchPartition) listsProducer(b *model.Batch) bool {
	for _, e := range f.AbortedTransactions {
		if e.ProducerID == b.ProducerID {
			return true
		}
	}
	return false
}

func (f fetchPartition) addAborted(producerID, first int64) {
	e := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
	e.ProducerID = producerID
	e.FirstOffset = first
	f.AbortedTransactions = append(f.AbortedTransactions, e)
}

// removeBatches removes all matching batches.
func (f fetchPartition) removeBatches(match func(model.Batch) bool) {
	all := f.batches()
	if left := slices.DeleteFunc(slices.Clone(all), match); len(left) < len(all) {
		f.setBatches(left)
	}
}

// replaceBatches replaces each matching batch with the bytes that rewrite
// returns.
func (f fetchPartition) replaceBatches(match func(model.Batch) bool, rewrite func(model.Batch) []byte) {
	all := f.batches()
	changed := false
	for i := range all {
		if match(all[i]) {
			all[i].Raw = rewrite(all[i])
			changed = true
		}
	}
	if changed {
		f.setBatches(all)
	}
}

// relistFlipped updates abortedTransactions for the flipped markers that match
// selects.
func (f fetchPartition) relistFlipped(l *model.Log, match func(l *model.Log, marker int) bool) {
	for _, r := range l.Transactions {
		i, ok := l.Find(r.Marker)
		if !ok || r.Marker < f.fetchOffset || !match(l, i) {
			continue
		}
		f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTxn) bool {
			return txnOf(l, e) == l.Transaction(i)
		})
		if r.Outcome == model.Committed {
			f.addAborted(r.ProducerID, r.First)
		}
	}
}

// removeFirstBatch removes the first matching batch. prev is the batch before b,
// or nil.
func (f fetchPartition) removeFirstBatch(match func(b, prev *model.Batch) bool) {
	batches := f.batches()
	var prev *model.Batch
	for i := range batches {
		if match(&batches[i], prev) {
			f.setBatches(slices.Delete(batches, i, i+1))
			return
		}
		prev = &batches[i]
	}
}

// restoreAborted restores the aborted records that compaction removed and
// returns their transactions.
func (f fetchPartition) restoreAborted(l *model.Log) (restored []*model.Transaction) {
	batches := f.batches()
	end := batches[len(batches)-1].Last
	for i := l.Search(f.fetchOffset); i < len(l.Batches) && l.Batches[i].Base <= end; i++ {
		if l.Outcome(i) != model.Aborted {
			continue
		}
		original := l.Batches[i]
		k, found := slices.BinarySearchFunc(batches, original.Base, func(x model.Batch, base int64) int { return cmp.Compare(x.Base, base) })
		switch {
		case !found:
			batches = slices.Insert(batches, k, original)
		case batches[k].Count < original.Count:
			batches[k] = original
		default:
			continue
		}
		restored = append(restored, l.Transaction(i))
	}
	f.setBatches(batches)
	return restored
}

// onFetch returns a fault that mutates every error-free partition of each Fetch
// response.
func onFetch(mutate func(fetchPartition)) Fault {
	return Fault{
		Keys: []kmsg.Key{kmsg.Fetch},
		Response: func(c *Call) {
			req := c.Request.(*kmsg.FetchRequest)
			eachFetched(req, c.Response.(*kmsg.FetchResponse), mutate)
		},
	}
}

// onCommitted is like onFetch but applies only at read_committed.
func onCommitted(mutate func(fetchPartition)) Fault {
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
				sameTopic := reqTopic.Topic == topic.Topic
				if topic.Topic == "" {
					sameTopic = reqTopic.TopicID == topic.TopicID
				}
				for _, reqPartition := range reqTopic.Partitions {
					if sameTopic && reqPartition.Partition == p.Partition {
						f.fetchOffset = reqPartition.FetchOffset
						f.limitedByMaxBytes = req.MaxBytes < reqPartition.PartitionMaxBytes
					}
				}
			}
			fn(f)
		}
	}
}

// onCommittedCall is like onCommitted but also passes the Call, so that the
// fault can send extra requests.
func onCommittedCall(mutate func(*Call, fetchPartition)) Fault {
	return Fault{
		Keys: []kmsg.Key{kmsg.Fetch},
		Response: func(c *Call) {
			eachFetched(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse), func(f fetchPartition) {
				if f.readCommitted {
					mutate(c, f)
				}
			})
		},
	}
}

// partitionKey identifies a partition by topic name, or by topic ID in v13 and
// later.
func partitionKey(topic *kmsg.FetchResponseTopic, partition int32) model.Partition {
	if topic.Topic == "" {
		return model.Partition{Topic: string(topic.TopicID[:]), Index: partition}
	}
	return model.Partition{Topic: topic.Topic, Index: partition}
}

// mutateBatches calls mutate on a copy of each batch. If mutate returns true,
// the copy replaces the batch with a recomputed CRC.
func mutateBatches(f fetchPartition, mutate func(b *model.Batch, raw []byte) bool) {
	batches := f.batches()
	for i := range batches {
		raw := slices.Clone(batches[i].Raw)
		if mutate(&batches[i], raw) {
			model.Seal(raw)
			batches[i].Raw = raw
		}
	}
	f.setBatches(batches)
}

// onFetchResponse mutates whole Fetch responses.
func onFetchResponse(mutate func(*kmsg.FetchRequest, *kmsg.FetchResponse)) Fault {
	return Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *Call) {
		mutate(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse))
	}}
}
