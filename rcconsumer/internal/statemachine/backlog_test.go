package statemachine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// This file has the steps that make a member read ahead.

const (
	// smBacklogRanges is the size of a backlog. A run needs five, and holds up to sixteen.
	smBacklogRanges = 20
	// smMaxBacklogs bounds the time that a sequence spends in enterBacklog.
	smMaxBacklogs = 3
	// smBytesPerOffset is about the mean in a backlog.
	smBytesPerOffset = 45
)

// backlogOffsets returns the offsets that a number of ranges span in a backlog.
func (m *smMachine) backlogOffsets(ranges int) int64 {
	return int64(ranges * m.config.ahead.rangeBytes / smBytesPerOffset)
}

// produceBacklog interleaves plain batches with short transactions of both producers, so that
// most ranges begin inside a transaction. The size of the batches changes now and then, so
// that ranges overlap and leave gaps.
func (m *smMachine) produceBacklog(p int32, ranges int) {
	log := m.log(p)
	r := rand.New(rand.NewPCG(uint64(log.end()), uint64(len(m.trace))))
	padding := 0
	for end := log.end() + m.backlogOffsets(ranges); log.end() < end; {
		if r.IntN(12) == 0 {
			padding = []int{0, 0, 0, 40, 150, m.config.ahead.rangeBytes}[r.IntN(6)]
		}
		s := smStep{actor: r.IntN(smProducers), partition: p, n: r.IntN(6), padding: r.IntN(padding + 1)}
		switch r.IntN(6) {
		case 0:
			m.produce(s)
		case 1, 2:
			m.endTxn(s)
		default:
			m.produceInTxn(s)
		}
	}
	m.endAllTxns()
}

// owner returns the member to which a partition is assigned and its position, or nil.
func (m *smMachine) owner(p int32) (c *smMember, next int64) {
	for _, c := range m.members {
		if pos, assigned := c.Position(rctest.Topic, p); assigned {
			return c, pos.Next
		}
	}
	return nil, -1
}

// enterBacklog is an application that is catching up on the step's partition. Unless a fault
// or the consumer's policy prevents it, ranges are in flight or cached when it returns.
func (m *smMachine) enterBacklog(s smStep) {
	m.observe()
	if m.holdsRanges() || m.backlogs == smMaxBacklogs {
		return
	}
	m.backlogs++
	m.addTrace(fmt.Sprintf("p%d is to be read ahead", s.partition))
	m.provideBacklog(s.partition)
	for range 12 {
		if m.violation != "" || m.holdsRanges() {
			break
		}
		m.handleErrors(smStep{})
		m.pollAll()
	}
	for range s.n % 3 {
		m.pollAll()
	}
	time.Sleep(time.Duration(s.n/3%3) * m.config.latency) // the ranges in flight arrive
}

// provideBacklog seeks back if the log is long enough, which also takes the reader through what
// earlier steps have left there. Otherwise it writes.
func (m *smMachine) provideBacklog(p int32) {
	m.endAllTxns()
	log := m.log(p)
	from := log.end() - m.backlogOffsets(smBacklogRanges)
	c, next := m.owner(p)
	if c != nil && c.partitions[p].paused {
		m.resume(smStep{actor: slices.Index(m.members, c), partition: p})
	}
	switch {
	case from < log.start, c == nil:
		m.produceBacklog(p, smBacklogRanges)
	case next > from:
		m.seekTo(c, p, from)
	}
}
