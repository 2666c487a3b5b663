package statemachine

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
)

// This file checks what read-ahead costs the brokers and the network, as the link sees it.

// smUsage is what one member has used. It is guarded by smLink.mu.
type smUsage struct {
	recordBytes int
	extraConns  [smBrokers]int // open now
	extraLogins [smBrokers][]time.Time
	lastRange   time.Time // the latest response on an extra connection
}

// countFetch counts a response. Only an extra connection sends a Fetch that has neither a
// session nor partitions.
func (c *smConn) countFetch(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	l := c.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if req.SessionID == 0 && len(req.Topics) == 0 && !c.extra && !c.gone {
		c.extra = true
		c.usage.extraConns[c.broker]++
		c.usage.extraLogins[c.broker] = append(c.usage.extraLogins[c.broker], time.Now())
	}
	if smLooksAhead(req) {
		l.lookAheads.all++
		if req.SessionEpoch >= 0 || c.extra {
			l.lookAheads.stray++
		}
	}
	if c.extra {
		c.usage.lastRange = time.Now()
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			c.usage.recordBytes += len(p.RecordBatches)
			for b, rest, err := batchdecode.NextUnchecked(p.RecordBatches); err == nil; b, rest, err = batchdecode.NextUnchecked(rest) {
				l.batchBytes[smBatchKey{p.Partition, b.BaseOffset()}] = len(b.Bytes())
			}
		}
	}
}

// countArrival dates a response again, because a slow link keeps its connection busy for seconds.
func (c *smConn) countArrival() {
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	if c.extra && !c.gone {
		c.usage.lastRange = time.Now()
	}
}

func (c *smConn) countClose() {
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	c.gone = true
	if c.extra {
		c.usage.extraConns[c.broker]--
	}
}

type smBatchKey struct {
	partition  int32
	baseOffset int64
}

func (l *smLink) usageOf(c *smMember) smUsage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return c.usage
}

// logBytes returns the size of the batches that begin in a range which a member has read.
func (l *smLink) logBytes(p int32, read smRange) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for o := read.first; o < read.end; o++ {
		n += l.batchBytes[smBatchKey{p, o}]
	}
	return n
}

// smLoginsPerConnection bounds the extra logins to a broker in a minute, for each connection of
// ReadAheadConnections.
const smLoginsPerConnection = 2

// mostPerMinute returns the highest number of the sorted times within a minute. It leaves a
// second for the delay between a dial and the request that counts it.
func mostPerMinute(times []time.Time) (most int) {
	first := 0
	for i, t := range times {
		for t.Sub(times[first]) >= time.Minute-time.Second {
			first++
		}
		most = max(most, i+1-first)
	}
	return most
}

func (m *smMachine) checkConnections(c *smMember) {
	usage := m.link.usageOf(c)
	if slices.Max(usage.extraConns[:]) > m.config.ahead.connections {
		m.fail("cost: too many connections", fmt.Sprintf("%s has %v extra connections", c.name, usage.extraConns))
	}
	for broker, logins := range usage.extraLogins {
		if n := mostPerMinute(logins); n > smLoginsPerConnection*m.config.ahead.connections {
			m.fail("cost: too many logins", fmt.Sprintf("%s has had %d to broker %d in a minute", c.name, n, broker))
		}
	}
}

// checkReadAheadEnded requires that no member has ranges, or extra connections that it has not
// used for the given time.
func (m *smMachine) checkReadAheadEnded(invariant string, idleTime time.Duration) {
	if m.holdsRanges() {
		m.fail(invariant, "the pool has not got its memory back")
	}
	for _, c := range m.members {
		if usage := m.link.usageOf(c); slices.Max(usage.extraConns[:]) > 0 && time.Since(usage.lastRange) >= idleTime {
			m.fail(invariant, fmt.Sprintf("%s has %v extra connections", c.name, usage.extraConns))
		}
	}
}

// The bytes that a catch-up may fetch beyond those that it delivers:
const (
	smOverlapShare   = 0.25 // of the delivered bytes
	smWindowRanges   = 24   // once: what runs may drop before they must earn more, and what is buffered
	smRangesPerRetry = 3
)

// checkCatchUp measures a catch-up without faults, in the state that the steps have left. The
// application first fails several times, each time after it has earned a run, and seeks back.
func (m *smMachine) checkCatchUp() {
	const p, attemptRanges = 0, 6
	c, start := m.owner(p)
	if c == nil || !m.calm() || m.violation != "" {
		return
	}
	before := m.link.usageOf(c).recordBytes
	m.produceBacklog(p, smBacklogRanges+attemptRanges)
	delivered := 0
	for range m.config.ahead.retries {
		delivered += m.link.logBytes(p, smRange{start, m.pollPast(p, start+m.backlogOffsets(attemptRanges))})
		m.seekTo(c, p, start)
	}
	m.pollPast(p, start+m.backlogOffsets(attemptRanges))
	if m.waitsOnlyForLink() {
		delivered += m.checkLiveRecord(1 - p)
		m.checkSteadyFlow(p)
	}
	m.pollUntil("progress: the consumer did not reach the LSO", m.reachedLSO)
	delivered += m.link.logBytes(p, smRange{start, m.log(p).end()})

	downloads := 1.0
	if m.config.bufferBytes > 0 && m.config.bufferBytes < int64(m.config.ahead.rangeBytes) {
		downloads = 2 // no batch has room to wait for its marker
	}
	fetched := m.link.usageOf(c).recordBytes - before
	spare := (smWindowRanges + smRangesPerRetry*m.config.ahead.retries) * m.config.ahead.rangeBytes
	if limit := int((downloads+smOverlapShare)*float64(delivered)) + spare; fetched > limit && m.calm() {
		m.fail("cost: too many bytes were fetched", fmt.Sprintf("%d for %d delivered, the limit is %d", fetched, delivered, limit))
	}
}

// pollPast polls until a partition's position has reached an offset, and returns the position.
func (m *smMachine) pollPast(p int32, offset int64) int64 {
	m.pollUntil("progress: the consumer is stuck in a backlog", func(other int32) bool {
		return other != p || m.furthestPosition(p) >= offset
	})
	return m.furthestPosition(p)
}

// waitsOnlyForLink reports whether a record cannot wait for the poll of another member, or for
// a limit that another broker has used up.
func (m *smMachine) waitsOnlyForLink() bool {
	return len(m.members) == 1 && m.config.maxFetches < 0 && m.config.bufferBytes == 0
}

// checkSteadyFlow reads the rest of a backlog. It must not stop when a run begins or ends.
func (m *smMachine) checkSteadyFlow(p int32) {
	const handOver = 200 * time.Millisecond
	for next := m.furthestPosition(p); m.violation == "" && m.log(p).records(next, m.log(p).end()) > 0; {
		began, from := time.Now(), m.furthestFetch(p)
		next = m.pollPast(p, next+1)
		// The log up to a marker comes first. Any two responses exceed a range.
		responses := 2 * m.link.logBytes(p, smRange{from, m.furthestFetch(p)}) / m.config.ahead.rangeBytes
		limit := time.Duration(4+responses)*m.config.latency + handOver
		if waited := time.Since(began); waited > limit && m.calm() {
			m.fail("cost: a backlog stopped flowing", fmt.Sprintf("p%d reached %d after %v, the limit is %v", p, next, waited, limit))
		}
	}
}

// checkLiveRecord writes to a partition that has caught up, during a backlog. The record may wait
// for the response in flight, and then needs its own. It returns the bytes written.
func (m *smMachine) checkLiveRecord(p int32) int {
	offset, began := m.log(p).end(), time.Now()
	m.produce(smStep{partition: p})
	m.pollPast(p, offset+1)
	if waited, limit := time.Since(began), 3*m.config.latency; waited > limit && m.calm() {
		m.fail("cost: a live record waited for a backlog", fmt.Sprintf("it waited for %v, the limit is %v", waited, limit))
	}
	return m.link.logBytes(p, smRange{offset, offset + 1})
}
