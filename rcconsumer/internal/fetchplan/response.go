package fetchplan

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/partition"

	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// Response is a Fetch response, together with its request.
type Response struct {
	*kmsg.FetchResponse
	Plan        *Plan
	Incremental bool // it omits the unchanged partitions of a fetch session
	Info        partition.ResponseInfo
}

// Partitions yields the requested partitions that the response describes. A partition
// that an incremental response omits is yielded as an empty one, with the offsets that
// the broker last sent. The value is valid until the next one.
func (r *Response) Partitions(yield func(*partition.Response) bool) {
	index := r.Plan.index(r.Version)
	pr := partition.Response{ResponseInfo: &r.Info}
	for _, t := range r.Topics {
		for i := range t.Partitions {
			pr.Part = &t.Partitions[i]
			pr.Target = index.find(&t, pr.Part.Partition)
			if pr.Target == nil || pr.Target.Handled {
				continue // not requested, or a duplicate
			}
			pr.Target.Handled = true
			pr.Target.Cached.Record(pr.Part)
			pr.First = !r.Incremental && pr.Target == &r.Plan.Targets[0] // in a session, the broker chooses the order
			if !yield(&pr) {
				return
			}
		}
	}
	if !r.Incremental || r.ThrottleMillis > 0 { // a broker that throttles omits every partition
		return
	}
	pr.Part = new(kmsg.NewFetchResponseTopicPartition())
	pr.Omitted = true
	for i := range r.Plan.Targets {
		pr.Target = &r.Plan.Targets[i]
		if pr.Target.Handled || !pr.Target.Cached.Restore(pr.Part) {
			continue
		}
		pr.Target.Handled = true
		if !yield(&pr) {
			return
		}
	}
}

// RecordBytes returns the size of the record batches in a response.
func RecordBytes(resp *kmsg.FetchResponse) int {
	n := 0
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			n += len(resp.Topics[i].Partitions[j].RecordBatches)
		}
	}
	return n
}

// Key identifies a partition in a Fetch response: by topic name, or from version 13 on by ID.
type Key struct {
	topic     string
	topicID   topicid.ID
	partition int32
}

// KeyInResponse returns the key of a partition in a response of the given version.
func KeyInResponse(version int16, topic string, topicID topicid.ID, id int32) Key {
	if version > partition.MaxVersionWithoutIDs {
		return Key{topicID: topicID, partition: id}
	}
	return Key{topic: topic, partition: id}
}

// KeyOfTarget returns the key under which such a response has a requested partition.
func KeyOfTarget(version int16, t *partition.Target) Key {
	k := t.Partition.Key()
	return KeyInResponse(version, k.Topic, t.TopicID, k.Partition)
}

// targetIndex finds the target of a partition in a response.
type targetIndex struct {
	version int16
	targets []partition.Target
	byKey   map[Key]*partition.Target // nil if a search is cheaper
}

// maxSearchedTargets is the number of targets up to which a search is cheaper than a map.
const maxSearchedTargets = 16

func (pl *Plan) index(version int16) targetIndex {
	x := targetIndex{version: version, targets: pl.Targets}
	if len(pl.Targets) > maxSearchedTargets {
		x.byKey = make(map[Key]*partition.Target, len(pl.Targets))
		for i := range pl.Targets {
			x.byKey[KeyOfTarget(version, &pl.Targets[i])] = &pl.Targets[i]
		}
	}
	return x
}

// find returns nil if the partition was not requested.
func (x *targetIndex) find(t *kmsg.FetchResponseTopic, partition int32) *partition.Target {
	key := KeyInResponse(x.version, t.Topic, t.TopicID, partition)
	if x.byKey != nil {
		return x.byKey[key]
	}
	for i := len(x.targets) - 1; i >= 0; i-- { // as in the map, the last of two assignments counts
		if target := &x.targets[i]; KeyOfTarget(x.version, target) == key {
			return target
		}
	}
	return nil
}
