package recorder

import (
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// stager runs one case's script on a topic of its own.
type stager struct {
	t       *testing.T
	cluster *kafkatest.Cluster
	script  script
	split   bool
	topic   string

	partitions []*partitionState
	producers  map[string]*producer // by name in the script
	rolling    bool                 // each batch starts a segment
	clockAhead time.Duration        // added to timestamps; see [stager.startSegment]
}

// partitionState is what the script has written to a partition so far.
type partitionState struct {
	end                int64
	committed, aborted []int64
	phases             []clientcase.Snapshot
}

type producer struct {
	*kafkatest.Producer
	transactionalID string
	open            map[int32][]int64 // the offsets in each partition of the open transaction
}

// stage runs a case's script and records the broker's responses.
func stage(t *testing.T, cluster *kafkatest.Cluster, c *clientcase.Case) *clientcase.Recording {
	s := &stager{t: t, cluster: cluster, script: parseScript(t, c.Script), split: c.Split, producers: map[string]*producer{}}
	s.topic = cluster.Topic(t, kafkatest.TopicConfig{Partitions: s.script.partitions(), Config: s.topicConfig()})
	for range s.script.partitions() {
		s.partitions = append(s.partitions, &partitionState{})
	}
	for _, st := range s.script {
		s.run(st)
	}
	s.endPhase()
	return s.recording()
}

func (s *stager) run(st step) {
	switch st.action {
	case produce:
		if s.rolling {
			s.startSegment()
		}
		s.produce(st)
	case addPartition:
		p := s.producer(st.producer)
		p.Add(s.t, s.topic, st.partition)
		require.NotContains(s.t, p.open, st.partition, "the partition is already in the transaction")
		p.open[st.partition] = nil
	case commit, abort, fence:
		s.endTransaction(s.producer(st.producer), st.action)
	case endPhase:
		s.endPhase()
	case roll:
		s.rolling = true
	case tier:
		s.waitTiered()
	case move:
		s.move()
	case clean:
		s.compact(st.option)
	}
}

// producer returns the producer with a name, which it creates on first use.
func (s *stager) producer(name string) *producer {
	if s.producers[name] == nil {
		p := &producer{transactionalID: kafkatest.Name(s.t), open: map[int32][]int64{}}
		s.initProducerID(p)
		s.producers[name] = p
	}
	return s.producers[name]
}

func (s *stager) initProducerID(p *producer) {
	p.Producer = s.cluster.Producer(s.t, kafkatest.ProducerConfig{
		TransactionalID: p.transactionalID, TransactionVersion: 1, Timeout: stagingTimeout,
	})
}

func (s *stager) produce(st step) {
	state := s.partitions[st.partition]
	batch := s.batch(st, state.end)
	batch.Timestamp = time.Now().Add(s.clockAhead).UnixMilli()
	var offsets []int64
	for i := range int64(st.records) {
		offsets = append(offsets, state.end+i)
	}
	var base int64
	switch {
	case st.option == "decoy":
		id := binary.BigEndian.Uint64(fmt.Appendf(nil, "\x00\x00%s", clientcase.Decoy.Token()))
		base = s.cluster.ProduceAs(s.t, int64(id), s.topic, st.partition, batch)
		state.committed = append(state.committed, offsets...)
	case st.producer == nonTransactional:
		base = s.cluster.Produce(s.t, s.topic, st.partition, batch)
		state.committed = append(state.committed, offsets...)
	default:
		p := s.producer(st.producer)
		base = p.Produce(s.t, s.topic, st.partition, batch)
		p.open[st.partition] = append(p.open[st.partition], offsets...)
	}
	require.Equal(s.t, state.end, base, "base offset of %+v", st)
	state.end += int64(st.records)
}

// endTransaction ends p's transaction and waits for its markers.
func (s *stager) endTransaction(p *producer, how action) {
	switch how {
	case commit:
		p.Commit(s.t)
	case abort:
		p.Abort(s.t)
	default:
		s.initProducerID(p)
	}
	for partition, offsets := range p.open {
		state := s.partitions[partition]
		if how == commit {
			state.committed = append(state.committed, offsets...)
		} else {
			state.aborted = append(state.aborted, offsets...)
		}
		state.end++
		s.cluster.WaitHW(s.t, s.topic, partition, state.end)
	}
	clear(p.open)
}

// lastStableOffset returns the LSO that the script implies.
func (s *stager) lastStableOffset(partition int32) int64 {
	lso := s.partitions[partition].end
	for _, p := range s.producers {
		if offsets := p.open[partition]; len(offsets) > 0 {
			lso = min(lso, offsets[0])
		}
	}
	return lso
}
