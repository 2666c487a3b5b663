package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// mirror is a dialect's copy of a partition. It keeps deleted batches.
type mirror struct {
	log *model.Log // its partition has the topic's name
}

// catchUp reads the batches that the broker has appended since the last call.
func (m *mirror) catchUp(c *Call) {
	p := m.log.Partition
	for {
		got := upstreamByName(c, p.Topic, p.Index).read(model.ReadUncommitted, m.log.End)
		if got == nil {
			return
		}
		fresh, _, _ := model.Parse(got.RecordBatches)
		if len(fresh) == 0 {
			return
		}
		m.log = model.NewLog(p, 0, fresh[len(fresh)-1].Last+1, append(m.log.Batches, fresh...))
		if m.log.End >= got.HighWatermark {
			return
		}
	}
}

// mirrors finds a partition's mirror by its topic's name or ID.
type mirrors struct {
	names  map[string]string // by topic ID
	topics map[string]map[int32]*mirror
}

func newMirrors() *mirrors {
	return &mirrors{names: map[string]string{}, topics: map[string]map[int32]*mirror{}}
}

// of returns a partition's mirror. The topic's ID is used if name is empty.
func (s *mirrors) of(name string, id [16]byte, index int32) *mirror {
	if name == "" {
		name = s.names[string(id[:])]
	}
	return s.byName(name, index)
}

func (s *mirrors) byName(name string, index int32) *mirror {
	if s.topics[name] == nil {
		s.topics[name] = map[int32]*mirror{}
	}
	if s.topics[name][index] == nil {
		s.topics[name][index] = &mirror{log: model.NewLog(model.Partition{Topic: name, Index: index}, 0, 0, nil)}
	}
	return s.topics[name][index]
}

// attach extends a fault so that the mirrors follow new topics and deletions.
func (s *mirrors) attach(fault Fault) Fault {
	return Fault{
		Keys: append(fault.Keys, kmsg.Metadata, kmsg.DeleteRecords),
		Request: func(c *Call) {
			if req, ok := c.Request.(*kmsg.DeleteRecordsRequest); ok {
				for _, topic := range req.Topics {
					for _, p := range topic.Partitions {
						s.byName(topic.Topic, p.Partition).catchUp(c)
					}
				}
			} else if fault.Request != nil {
				fault.Request(c)
			}
		},
		Response: func(c *Call) {
			switch resp := c.Response.(type) {
			case *kmsg.MetadataResponse:
				s.learnTopics(resp)
			case *kmsg.DeleteRecordsResponse:
			default:
				fault.Response(c)
			}
		},
	}
}

func (s *mirrors) learnTopics(resp *kmsg.MetadataResponse) {
	for _, topic := range resp.Topics {
		id := string(topic.TopicID[:])
		if topic.Topic != nil && topic.TopicID != [16]byte{} && s.names[id] == "" {
			s.names[id] = *topic.Topic
			delete(s.topics, *topic.Topic) // an earlier topic of that name
		}
	}
}

// eachFetched calls fn for every partition of a Fetch response, with a mirror that covers it.
func (s *mirrors) eachFetched(c *Call, fn func(fetchPartition, *mirror)) {
	eachFetched(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse), func(f fetchPartition) {
		upstream := upstreamOf(c, f)
		m := s.of(upstream.topic, upstream.topicID, upstream.index)
		if m.log.End < max(f.HighWatermark, f.LastStableOffset) {
			m.catchUp(c)
		}
		fn(f, m)
	})
}
