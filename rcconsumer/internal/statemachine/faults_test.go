package statemachine

import (
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// disturb records an event, lasting d, from which the consumer may need
// smRecoveryTime to recover.
func (m *smMachine) disturb(d time.Duration) {
	if until := time.Now().Add(d); until.After(m.disturbedUntil) {
		m.disturbedUntil = until
	}
}

// obscure is like disturb, for an event that may also delay the end offsets.
func (m *smMachine) obscure(d time.Duration) {
	m.disturb(d)
	if until := time.Now().Add(d); until.After(m.obscuredUntil) {
		m.obscuredUntil = until
	}
}

// startFault starts a fault that ends by itself. until selects its field.
func (m *smMachine) startFault(s smStep, what string, until *time.Time) {
	d := []time.Duration{3 * time.Second, 12 * time.Second, 50 * time.Second}[s.n%3]
	m.addTrace(fmt.Sprintf("%s for %v", what, d))
	m.link.update(func() { *until = time.Now().Add(d) })
	m.obscure(d)
	m.linkFailed = true
}

func (m *smMachine) silenceBroker(s smStep) {
	m.startFault(s, fmt.Sprintf("broker %d is silent", s.actor), &m.link.faults.silentUntil[s.actor])
}

func (m *smMachine) throttle(s smStep) {
	m.startFault(s, fmt.Sprintf("broker %d throttles", s.actor), &m.link.faults.throttledUntil[s.actor])
}

// exceedWait puts a marker beyond the LSO while look-aheads fail, so that by default the time limit ends its wait.
func (m *smMachine) exceedWait(s smStep) {
	m.startFault(s, "look-aheads fail", &m.link.faults.noLookAheadUntil)
	m.endTxnBeyondLSO(s)
	m.keepPolling(s)
	if pos, _ := m.member(s).Position(rctest.Topic, s.partition); pos.Next == m.log(s.partition).lso() && time.Now().Before(m.link.currentFaults().noLookAheadUntil) {
		m.exceededWait = true
	}
}

// slowMetadata also puts a request in flight, because kgo's are otherwise rare.
func (m *smMachine) slowMetadata(s smStep) {
	m.startFault(s, "Metadata is slow", &m.link.faults.slowMetadataUntil)
	m.member(s).Kgo().ForceMetadataRefresh()
	if m.config.byName { // only Metadata reveals a recreation, and a slow response postpones the next check
		if until := m.link.currentFaults().slowMetadataUntil.Add(partition.MaxVerifyPause + smRecoveryTime); until.After(m.unwatchedUntil) {
			m.unwatchedUntil = until
		}
	}
}

// overstay is an application that polls again just after MaxPollInterval has
// expired. For an odd n, the group rebalances in between.
func (m *smMachine) overstay(s smStep) {
	m.addTrace("wait until MaxPollInterval has expired")
	time.Sleep(time.Until(m.member(s).polledAt.Add(smMaxPollInterval + 100*time.Millisecond)))
	if s.n%2 == 1 {
		m.rebalance(smStep{actor: s.actor, n: 2})
	}
	m.check()
	m.poll(s)
}

// slowLink makes the link slow or fast again. A slow link may come with a backlog
// that exceeds a read deadline. It carries any one batch in time, so it is no
// excuse for a stall and stays while finish checks progress.
func (m *smMachine) slowLink(s smStep) {
	slow := !m.link.currentFaults().slowLink
	m.addTrace(fmt.Sprintf("the link is slow: %t", slow))
	m.link.update(func() { m.link.faults.slowLink = slow })
	m.obscure(0)
	if slow && s.n%2 == 1 {
		for range 8 {
			m.produce(smStep{partition: s.partition, n: 5})
		}
	}
}

// lagFollower stops the replication of a partition, or resumes it.
func (m *smMachine) lagFollower(s smStep) {
	log, replica := m.log(s.partition), &m.link.replicas[s.partition]
	if replica.follower != nil {
		m.addTrace(fmt.Sprintf("the follower of p%d is in sync", s.partition))
		m.link.update(func() { replica.follower = nil })
		return
	}
	m.addTrace(fmt.Sprintf("the follower of p%d stops at %d", s.partition, log.end()))
	m.link.update(func() { replica.follower = &smFollower{log.lso(), log.end()} })
}

// endFaults ends all faults. The slow link stays if keepSlowLink is set.
func (m *smMachine) endFaults(keepSlowLink bool) {
	if m.link.currentFaults().slowLink || m.disturbedUntil.After(time.Now()) {
		m.disturbedUntil = time.Now()
		m.obscuredUntil = time.Now()
	}
	m.link.update(func() {
		m.link.faults = smFaults{slowLink: keepSlowLink && m.link.faults.slowLink}
		for p := range m.link.replicas {
			m.link.replicas[p].follower = nil
		}
	})
}

// compact removes whole batches and transactions: for an even n up to the LSO, and
// for n = 0 mod 4 a batch that no member has had time to fetch.
func (m *smMachine) compact(s smStep) {
	log := m.log(s.partition)
	if s.n%4 == 0 && log.lso() == log.end() {
		batch, base := m.appendBatch(s, smVisible, "producer")
		m.removeByCompaction(s.partition, smRange{base, log.end()})
		require.Equal(m.env.T, base, m.cluster.Produce(m.env.T, rctest.Topic, s.partition, batch))
		return
	}
	if len(log.boundaries) == 0 {
		return
	}
	boundaries := append([]int64{0}, log.boundaries...)
	last := len(boundaries) - 1
	if s.n%2 == 1 {
		last = 1 + s.n/2%last
	}
	m.removeByCompaction(s.partition, smRange{boundaries[max(0, last-1-s.actor)], boundaries[last]})
}

func (m *smMachine) removeByCompaction(p int32, removed smRange) {
	m.addTrace(fmt.Sprintf("compaction removes p%d: %d-%d", p, removed.first, removed.end-1))
	for o := removed.first; o < removed.end; o++ {
		m.log(p).entries[o].compacted = true
	}
	m.disturb(0) // Health reports an empty tail until the consumer has ruled out tiered storage
	replica := &m.link.replicas[p]
	m.link.update(func() { replica.compacted = append(replica.compacted, removed) })
}

// produceUndecodable writes a batch that fails its CRC check when it is fetched,
// or one that exceeds the size limit when it is decompressed.
func (m *smMachine) produceUndecodable(s smStep) {
	corrupt := s.actor == 1
	batch, base := m.appendBatch(s, smVisible, map[bool]string{true: "corrupt producer", false: "oversized producer"}[corrupt])
	log, replica := m.log(s.partition), &m.link.replicas[s.partition]
	for o := base; o < log.end(); o++ {
		log.entries[o].undecodable = true
	}
	if corrupt {
		m.link.update(func() { replica.corrupt = append(replica.corrupt, smRange{base, log.end()}) })
	} else {
		batch.Records[0].Headers = []kmsg.Header{{Key: "padding", Value: make([]byte, smMaxBatchBytes)}}
		batch = batch.With(kgo.SnappyCompression())
	}
	require.Equal(m.env.T, base, m.cluster.Produce(m.env.T, rctest.Topic, s.partition, batch))
}

// produceUnlistedAbort aborts a transaction that the next response does not list,
// between two other batches.
func (m *smMachine) produceUnlistedAbort(s smStep) {
	m.produce(s)
	m.addTrace("the transaction index is stale")
	m.link.update(func() { m.link.faults.staleIndex = true })
	m.produceInTxn(s)
	m.endTxn(smStep{actor: s.actor})
	m.produce(s)
}

// handleErrors is an application that skips undecodable batches, and restarts
// stopped partitions. A batch that it cannot skip is repaired.
func (m *smMachine) handleErrors(smStep) {
	for _, c := range m.members {
		for p := range int32(smPartitions) {
			if at := c.partitions[p].repairAt; at != nil {
				c.partitions[p].repairAt = nil
				m.repair(p, *at)
			}
			if at, log := c.partitions[p].resumeAt, m.log(p); at != nil {
				c.partitions[p].resumeAt = nil
				m.seekTo(c, p, min(max(*at, log.start), log.end()))
			}
		}
	}
}

// repair makes the corrupt batch at an offset readable, if there still is one.
func (m *smMachine) repair(p int32, base int64) {
	log, replica := m.log(p), &m.link.replicas[p]
	i := replica.corruptAt(base)
	if i < 0 {
		return
	}
	m.addTrace(fmt.Sprintf("the batch at p%d:%d is repaired", p, base))
	for o := base; o < replica.corrupt[i].end; o++ {
		log.entries[o].undecodable = false
		log.entries[o].repaired = true
	}
	m.link.update(func() { replica.corrupt = slices.Delete(replica.corrupt, i, i+1) })
	m.disturb(0) // Health reports the batch until its backoff ends
}

// closeInOutage restarts a member, and no broker responds while it closes. For an
// odd n, the application first commits its records and a transaction aborts.
func (m *smMachine) closeInOutage(s smStep) {
	c := m.member(s)
	if s.n%2 == 1 && m.grouped() {
		m.pollMember(c, 0)
		m.commitEverything()
		m.produceInTxn(s)
		m.endTxn(smStep{actor: s.actor})
	}
	m.addTrace(c.name + " restarts, and closes during an outage")
	c.AllowRebalance()
	m.settle()
	m.linkFailed = true
	m.link.update(func() { m.link.faults.outage = true })
	m.closeMember(c)
	m.link.update(func() { m.link.faults.outage = false })
	m.obscure(0)
	m.members[slices.Index(m.members, c)] = m.newMember(c.name)
}
