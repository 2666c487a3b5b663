package statemachine

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// appendBatch adds one to six records to the model and returns them as a batch.
func (m *smMachine) appendBatch(s smStep, visibility smVisibility, writer string) (batch kafkatest.Batch, base int64) {
	log := m.log(s.partition)
	base = log.end()
	var values []string
	for range 1 + s.n%6 {
		values = append(values, smLocation{m.incarnation(), log.end()}.String())
		log.entries = append(log.entries, smEntry{visibility: visibility, producer: s.actor})
	}
	log.written()
	m.addTrace(fmt.Sprintf("%s writes p%d: %d-%d", writer, s.partition, base, log.end()-1))
	batch = kafkatest.Values(values...)
	if s.padding > 0 {
		batch.Records[0].Key = make([]byte, s.padding)
	}
	return batch, base
}

func (m *smMachine) produce(s smStep) {
	batch, base := m.appendBatch(s, smVisible, "producer")
	require.Equal(m.env.T, base, m.cluster.Produce(m.env.T, rctest.Topic, s.partition, batch))
}

func (m *smMachine) produceInTxn(s smStep) {
	name := fmt.Sprintf("txn-%d", s.actor)
	if m.producers[s.actor] == nil {
		m.producers[s.actor] = m.cluster.Producer(m.env.T, kafkatest.ProducerConfig{
			TransactionalID: name, Timeout: smTxnTimeout, TransactionVersion: int16(1 + s.actor),
		})
	}
	batch, base := m.appendBatch(s, smUndecided, name)
	require.Equal(m.env.T, base, m.producers[s.actor].Produce(m.env.T, rctest.Topic, s.partition, batch))
}

func (m *smMachine) endTxn(s smStep) {
	outcome, verb, end := smInvisible, "aborts", (*kafkatest.Producer).Abort
	if s.n%2 == 1 {
		outcome = smVisible
		verb = "commits"
		end = (*kafkatest.Producer).Commit
	}
	open := false
	for p := range int32(smPartitions) {
		open = m.log(p).endTxn(s.actor, outcome) || open
		m.log(p).written()
	}
	if open {
		m.addTrace(fmt.Sprintf("txn-%d %s", s.actor, verb))
		end(m.producers[s.actor], m.env.T)
	}
}

// endTxnBeyondLSO ends a transaction while a later one holds the LSO below its marker. Single steps
// rarely form this sequence.
func (m *smMachine) endTxnBeyondLSO(s smStep) {
	later := smStep{actor: 1 - s.actor, partition: s.partition, n: s.n / 2}
	m.produceInTxn(s)
	m.endTxn(later)
	m.produceInTxn(later)
	m.endTxn(s)
}

// endAllTxns aborts the first producer's transaction and commits the second's.
func (m *smMachine) endAllTxns() {
	for i := range m.producers {
		m.endTxn(smStep{actor: i, n: i})
	}
}

func (m *smMachine) moveLeader(s smStep) {
	m.addTrace(fmt.Sprintf("leader of p%d moves", s.partition))
	m.obscure(0)
	next := (m.env.LeaderFor(rctest.Topic, s.partition) + 1) % smBrokers
	require.NoError(m.env.T, m.env.MoveTopicPartition(rctest.Topic, s.partition, next))
}

func (m *smMachine) deleteRecords(s smStep) {
	log := m.log(s.partition)
	log.start += int64(s.n) % (log.lso() - log.start + 1)
	m.addTrace(fmt.Sprintf("records of p%d before %d are deleted", s.partition, log.start))
	m.link.update(func() { m.link.replicas[s.partition].start = log.start })
	if m.config.reset == smAtEnd {
		m.disturb(0) // a reset may follow
	}
	require.NoError(m.env.T, m.env.DeleteRecords(rctest.Topic, s.partition, log.start))
}

func (m *smMachine) recreateTopic(smStep) {
	m.endAllTxns()
	clear(m.producers[:]) // their sequence numbers belong to the old topic
	m.addTrace("topic is recreated")
	// No client can tell which topic a delayed response without topic IDs describes.
	faults := m.link.currentFaults()
	m.link.update(func() { m.link.faults = smFaults{} })
	if m.config.byName && m.linkFailed && m.grouped() && smDurableLocks {
		time.Sleep(smRecoveryTime) // nor can it recall a commit that kgo has yet to write or retry
	}
	m.observe()
	m.link.update(func() { m.link.faults = faults })

	for _, c := range m.members {
		c.expectRecreation(m.config, m.incarnation()+1)
	}
	require.NoError(m.env.T, m.env.DeleteTopic(rctest.Topic))
	m.settle()
	m.logs = append(m.logs, &[smPartitions]smLog{})
	m.recreations.Add(1)
	m.link.update(func() {
		clear(m.link.replicas[:])
		clear(m.link.batchBytes)
	})
	if m.config.byName { // the consumer trusts a confirmed topic ID for a moment
		time.Sleep(300 * time.Millisecond)
	}
	m.createTopic(rctest.Topic, smPartitions)
	m.obscure(0)
}

func (m *smMachine) poll(s smStep) { m.pollMember(m.member(s), s.n%6) }

// idle is an application that holds its records while heartbeats, fetches and
// auto-commits continue.
func (m *smMachine) idle(s smStep) {
	d := []time.Duration{2100 * time.Millisecond, 50 * time.Millisecond, 5100 * time.Millisecond}[s.n%3]
	m.addTrace(fmt.Sprintf("wait %v", d))
	m.env.Sleep(d)
}

// pickHeld picks any record that the member has polled and acknowledges it in
// the model. An even n indexes from the oldest record, an odd n from the newest.
// It returns nil if there is nothing to commit.
func (m *smMachine) pickHeld(s smStep) *kgo.Record {
	held := m.member(s).held
	if len(held) == 0 {
		return nil
	}
	i := s.n / 2 % len(held)
	if s.n%2 == 1 {
		i = len(held) - 1 - i
	}
	m.acknowledgeRecords(held[i])
	return held[i]
}

// acknowledge marks a held record, or commits it if marks are not in use.
func (m *smMachine) acknowledge(s smStep) {
	if m.config.commitMode != smMarks {
		m.commitHeld(s)
	} else if c, r := m.member(s), m.pickHeld(s); r != nil {
		m.addTrace(fmt.Sprintf("%s marks p%d:%s", c.name, r.Partition, r.Value))
		c.MarkCommitRecords(r)
	}
}

func (m *smMachine) commitHeld(s smStep) {
	if c, r := m.member(s), m.pickHeld(s); r != nil {
		m.hasCommitted = true
		err := c.CommitRecords(c.Context(), r)
		m.addTrace(fmt.Sprintf("%s commits p%d:%s: %v", c.name, r.Partition, r.Value, err))
	}
}

// acknowledgeByOffset acknowledges a held record in a way that hides its origin.
func (m *smMachine) acknowledgeByOffset(s smStep) {
	c, r := m.member(s), m.pickHeld(s)
	if r == nil {
		return
	}
	m.log(r.Partition).acknowledgeReturned(r.Offset) // in a new topic too, if that explains the offset
	offsets := map[string]map[int32]kgo.EpochOffset{rctest.Topic: {r.Partition: {Epoch: r.LeaderEpoch, Offset: r.Offset + 1}}}
	rebuilt := &kgo.Record{Topic: strings.Clone(rctest.Topic), Partition: r.Partition, Offset: r.Offset, LeaderEpoch: r.LeaderEpoch}
	m.hasCommitted = true
	var how string
	switch byRecord, marks := s.partition == 0, m.config.commitMode == smMarks && s.n%3 > 0; {
	case marks && byRecord:
		how = "MarkCommitRecords"
		c.MarkCommitRecords(rebuilt)
	case marks:
		how = "MarkCommitOffsets"
		c.MarkCommitOffsets(offsets)
	case byRecord:
		how = fmt.Sprintf("CommitRecords: %v", c.CommitRecords(c.Context(), rebuilt))
	default:
		how = "CommitOffsetsSync"
		c.CommitOffsetsSync(c.Context(), offsets, nil)
	}
	m.addTrace(fmt.Sprintf("%s acknowledges the offset of p%d:%s by %s", c.name, r.Partition, r.Value, how))
}

// commitAll commits all marks, or all returned records if marks are not in use.
func (m *smMachine) commitAll(s smStep) {
	c := m.member(s)
	if m.config.commitMode == smMarks {
		m.addTrace(fmt.Sprintf("%s commits its marks: %v", c.name, c.CommitMarkedOffsets(c.Context())))
		return
	}
	m.acknowledgeRecords(c.held...)
	m.hasCommitted = true
	m.addTrace(fmt.Sprintf("%s commits all: %v", c.name, c.CommitUncommittedOffsets(c.Context())))
	m.applyAssignments(c, true)
	for p := range int32(smPartitions) {
		m.log(p).acceptLookups()
	}
}

func (m *smMachine) seek(s smStep) {
	log := m.log(s.partition)
	m.seekTo(m.member(s), s.partition, log.start+int64(s.n)%(log.end()-log.start+1))
}

func (m *smMachine) seekTo(c *smMember, p int32, to int64) {
	m.observe()
	log, state := m.log(p), &c.partitions[p]
	if _, assigned := c.Position(rctest.Topic, p); !assigned || len(state.cursor) == 0 {
		return
	}
	m.addTrace(fmt.Sprintf("%s seeks p%d to %d", c.name, p, to))
	c.setAnomaly(p, nil)
	state.resumeAt = nil
	state.sought = true
	state.waitingSince = time.Time{}
	c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {p: {Epoch: -1, Offset: to}}})

	// The consumer may not have detected the latest incarnations yet.
	targets := smCursor{smStartAt(state.cursor[0].incarnation, to)}
	for i := state.cursor[0].incarnation + 1; i <= m.incarnation(); i++ {
		targets = append(targets, m.config.reset.in(i), smStartAt(i, to))
	}
	state.deferredSeek = nil
	if pos, _ := c.Position(rctest.Topic, p); pos.Next < 0 {
		state.deferredSeek = slices.Clone(targets)
		log.skip(0, to)
	}
	known := len(state.cursor)
	m.applyAssignments(c, true)
	for _, from := range state.cursor {
		if from.incarnation == m.incarnation() {
			log.skip(from.offset, to)
		}
	}
	if state.mayMisread {
		log.skip(0, to)
	}
	if m.config.commitMode != smManual {
		log.acknowledge(to - 1) // as in kgo, auto-commit commits the target of a seek
	}
	state.cursor = append(targets, state.cursor[known:]...)
}

// acknowledgeAcrossSeek is a worker that finishes a record after the poll loop has
// moved elsewhere. Single steps rarely form this sequence in a short run.
func (m *smMachine) acknowledgeAcrossSeek(s smStep) {
	c := m.member(s)
	first := len(c.held)
	m.pollMember(c, 0)
	if len(c.held) == first {
		return
	}
	r := c.held[first]
	beyond := max(0, r.Offset-m.log(r.Partition).start) + 2 // leaves a record in between
	m.seek(smStep{actor: s.actor, partition: r.Partition, n: int(beyond) + s.n%3})
	m.pollMember(c, 0)
	m.acknowledge(smStep{actor: s.actor, n: 2 * first})
}

func (m *smMachine) pause(s smStep) {
	m.addTrace(fmt.Sprintf("%s pauses p%d", m.member(s).name, s.partition))
	m.member(s).partitions[s.partition].paused = true
	m.member(s).PauseFetchPartitions(map[string][]int32{rctest.Topic: {s.partition}})
}

func (m *smMachine) resume(s smStep) {
	m.addTrace(fmt.Sprintf("%s resumes p%d", m.member(s).name, s.partition))
	m.member(s).partitions[s.partition].paused = false
	m.member(s).ResumeFetchPartitions(map[string][]int32{rctest.Topic: {s.partition}})
}

// rebalance forces a rejoin, or adds or removes the second member.
func (m *smMachine) rebalance(s smStep) {
	defer m.disturb(0)
	switch {
	case s.n%3 == 2, !m.config.allowsTwoMembers():
		m.addTrace(m.member(s).name + " forces a rebalance")
		m.member(s).ForceRebalance()
	case len(m.members) == 1:
		m.addTrace("B joins")
		m.members = append(m.members, m.newMember("B"))
	case m.config.static && m.config.group == smKIP848: // kfake would keep B's partitions for good
		m.restart(smStep{actor: 1})
	default:
		m.addTrace("B leaves")
		m.closeMember(m.members[1])
		m.members = m.members[:1]
	}
}

func (m *smMachine) restart(s smStep) {
	c := m.member(s)
	m.addTrace(c.name + " restarts")
	m.closeMember(c)
	m.members[s.actor%len(m.members)] = m.newMember(c.name)
}
