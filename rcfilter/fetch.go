package rcfilter

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const minVersion, minVersionWithIDs = 4, 13 // of Fetch; an older one has no list

// Fetch is a request with its response. The filters of all its partitions share it, and only read it.
type Fetch struct {
	broker     int32
	req        *kmsg.FetchRequest
	resp       *kmsg.FetchResponse
	took       time.Duration
	requested  map[partitionKey]response // by name
	served     map[partitionKey]*kmsg.FetchResponseTopicPartition
	totalBytes int64 // of all partitions
}

type partitionKey struct {
	topic     string
	topicID   [16]byte
	partition int32
}

// NewFetch takes a request as it was sent to a broker, the response or nil, and the time between the two. Only that time
// counts for a wait. req must have each partition and its topic's name, even if a session or an ID keeps them off the wire.
func NewFetch(broker int32, req *kmsg.FetchRequest, resp *kmsg.FetchResponse, took time.Duration) *Fetch {
	x := &Fetch{
		broker: broker, req: req, resp: resp, took: max(0, took),
		requested: make(map[partitionKey]response), served: make(map[partitionKey]*kmsg.FetchResponseTopicPartition),
	}
	for _, t := range req.Topics {
		for i, p := range t.Partitions {
			x.requested[partitionKey{topic: t.Topic, partition: p.Partition}] = response{Fetch: x, wanted: &t.Partitions[i], topicID: t.TopicID}
		}
	}
	for _, t := range cmp.Or(resp, new(kmsg.FetchResponse)).Topics {
		for i, p := range t.Partitions {
			x.served[x.key(t.Topic, t.TopicID, p.Partition)] = &t.Partitions[i]
			x.totalBytes += int64(len(p.RecordBatches))
		}
	}
	return x
}

func (x *Fetch) key(topic string, topicID [16]byte, partition int32) partitionKey {
	if x.resp.Version < minVersionWithIDs {
		return partitionKey{topic: topic, partition: partition}
	}
	return partitionKey{topicID: topicID, partition: partition}
}
