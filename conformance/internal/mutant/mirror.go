package mutant

import (
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/chanlock"
	"example.com/readcommitted/conformance/internal/model"
)

// mirror is a dialect's copy of a partition. It keeps deleted batches.
type mirror struct {
	leader atomic.Int32 // according to the latest Metadata response

	// mu is held during requests to the broker. With one lock for all partitions, each request of a scenario
	// would wait for the round trips of all other scenarios, which uses up its time limit on a busy machine.
	mu     chanlock.Mutex
	log    *model.Log     // its partition has the topic's name
	hidden map[int64]bool // the offsets that writeHidden has returned
}

// atLeader redirects the extra requests of a call that went to a coordinator.
func (m *mirror) atLeader(c *Call) *Call { return c.proxy.newCall(m.leader.Load()) }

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
	mu     sync.Mutex
	names  map[string]string // by topic ID
	topics map[string]map[int32]*mirror
}

func newMirrors() *mirrors {
	return &mirrors{names: map[string]string{}, topics: map[string]map[int32]*mirror{}}
}

// of returns a partition's mirror. The topic's ID is used if name is empty.
func (s *mirrors) of(name string, id [16]byte, index int32) *mirror {
	s.mu.Lock()
	defer s.mu.Unlock()
	if name == "" {
		name = s.names[string(id[:])]
	}
	if s.topics[name] == nil {
		s.topics[name] = map[int32]*mirror{}
	}
	if s.topics[name][index] == nil {
		s.topics[name][index] = &mirror{log: model.NewLog(model.Partition{Topic: name, Index: index}, 0, 0, nil), hidden: map[int64]bool{}}
	}
	return s.topics[name][index]
}

func (s *mirrors) byName(name string, index int32) *mirror { return s.of(name, [16]byte{}, index) }

// attach extends a fault so that the mirrors follow new topics, leaders and deletions. The fault's
// callbacks run concurrently.
func (s *mirrors) attach(fault Fault) Fault {
	return Fault{
		concurrent: true,
		Keys:       append(fault.Keys, kmsg.Metadata, kmsg.DeleteRecords),
		Request: func(c *Call) {
			if req, ok := c.Request.(*kmsg.DeleteRecordsRequest); ok {
				for _, topic := range req.Topics {
					for _, p := range topic.Partitions {
						m := s.byName(topic.Topic, p.Partition)
						m.mu.Lock()
						m.catchUp(c)
						m.mu.Unlock()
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
				s.learnLeaders(resp)
			case *kmsg.DeleteRecordsResponse:
			default:
				fault.Response(c)
			}
		},
	}
}

func (s *mirrors) learnTopics(resp *kmsg.MetadataResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, topic := range resp.Topics {
		id := string(topic.TopicID[:])
		if topic.Topic != nil && topic.TopicID != [16]byte{} && s.names[id] == "" {
			s.names[id] = *topic.Topic
			delete(s.topics, *topic.Topic) // an earlier topic of that name
		}
	}
}

func (s *mirrors) learnLeaders(resp *kmsg.MetadataResponse) {
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			if topic.Topic != nil && p.Leader >= 0 {
				s.byName(*topic.Topic, p.Partition).leader.Store(p.Leader)
			}
		}
	}
}

// eachFetched calls fn for every partition of a Fetch response, with a locked mirror that covers it.
func (s *mirrors) eachFetched(c *Call, fn func(fetchPartition, *mirror)) {
	eachFetched(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse), func(f fetchPartition) {
		upstream := upstreamOf(c, f)
		m := s.of(upstream.topic, upstream.topicID, upstream.index)
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.log.End < max(f.HighWatermark, f.LastStableOffset) {
			m.catchUp(c)
		}
		fn(f, m)
	})
}
