package harness

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// partitionState is what a trial knows of one partition while it runs. The trial's mutex
// guards all of it.
type partitionState struct {
	leader      int32
	leaderEpoch int32 // -1: not known
	firstEpoch  int32 // of a leader that was known
	told        int64 // how far the partition is known to go, exclusive
	behind      int64 // what a new leader's high watermark has to reach; 0: it has
	topicID     [16]byte
	gone        bool // the topic was deleted

	// changes counts the writes begun, so that two looks can tell whether
	// anything happened in between.
	changes  int
	inFlight int  // writes without an answer yet
	unended  int  // transactions asked to end whose markers were not seen
	unknown  bool // a write ended without an answer: nothing is quiet any more

	openTxns []*openTxn
	written  map[int64]int64 // by producer ID, the base offset of its newest batch

	scanned []model.Batch // what was read at read_uncommitted so far, from offset 0 on
	next    int64         // where that goes on

	before  *model.Log // read before records were deleted, see [T.keepLog]
	deleted int64      // below which the script had records deleted
	start   int64      // where the log began when it was read last
}

// openTxn is a transaction that holds the last stable offset of one partition, or
// may come to hold it.
type openTxn struct {
	producerID int64
	name       string    // transactional ID
	empty      bool      // part of the transaction, and nothing is acknowledged yet
	first      int64     // offset of the first acknowledged batch
	acked      time.Time // when the acknowledgement came
	ended      time.Time // when something was first sent that may end it
	expires    time.Time // when the broker may end it by itself
	cut        bool      // that is sooner than the script counts on
	marked     bool      // its marker was seen in the log
}

// openDuring reports whether the transaction was open all the time between two
// moments: nobody had begun to end it.
func (p *openTxn) openDuring(from, to time.Time) bool {
	return !p.empty && p.acked.Before(from) && (p.ended.IsZero() || p.ended.After(to)) && p.expires.After(to)
}

func (t *T) stateLocked(p model.Partition) *partitionState {
	at := t.partitionStates[p]
	if at == nil {
		at = &partitionState{leader: -1, leaderEpoch: -1, firstEpoch: -1, written: map[int64]int64{}}
		t.partitionStates[p] = at
		t.order = append(t.order, p)
	}
	return at
}

// idleState reports whether nothing is happening to a partition, and a number
// that is the same later only if nothing happened in between.
func (t *T) idleState(p model.Partition) (changes int, quiet bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	return at.changes, at.inFlight == 0 && at.unended == 0 && at.behind == 0 && !at.unknown && !at.expiringLocked(time.Now())
}

// expiringLocked reports whether the broker may end a transaction by itself.
func (p *partitionState) expiringLocked(now time.Time) bool {
	for _, pin := range p.openTxns {
		if !pin.marked && !pin.expires.After(now) {
			return true
		}
	}
	return false
}

// OpenTxnsDuring are the transactions that were open between two moments.
func (t *T) OpenTxnsDuring(p model.Partition, from, to time.Time) []model.OpenTxn {
	if t.unpinned {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []model.OpenTxn
	for _, pin := range t.stateLocked(p).openTxns {
		if pin.openDuring(from, to) {
			out = append(out, model.OpenTxn{ProducerID: pin.producerID, First: pin.first})
		}
	}
	return out
}

// stable is where the last stable offset has to be by what the trial knows: at
// the oldest transaction without a marker, -1 if there is none.
func (t *T) stable(p model.Partition) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	lowest := int64(-1)
	for _, pin := range t.stateLocked(p).openTxns {
		if !pin.marked && !pin.empty && (lowest < 0 || pin.first < lowest) {
			lowest = pin.first
		}
	}
	return lowest
}

// LeaderEpoch is the newest that anybody named, -1 for none.
func (t *T) LeaderEpoch(p model.Partition) int32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stateLocked(p).leaderEpoch
}

// inside is the pin of a producer's transaction as it was at a moment: one that
// nobody had begun to end by then.
func (p *partitionState) inside(producerID int64, at time.Time) *openTxn {
	for _, pin := range p.openTxns {
		if pin.producerID == producerID && !pin.marked && (pin.ended.IsZero() || pin.ended.After(at)) {
			return pin
		}
	}
	return nil
}

// A new leader starts with a high watermark that may be lower than the one
// before had told of, until its followers have fetched from it once. That is
// held against nobody: what it answers until then is asked for again.

// setLeader notes who leads the partition. alone says that no other broker could.
func (p *partitionState) setLeader(leader, epoch int32, alone bool) {
	if leader != p.leader || epoch != p.leaderEpoch || epoch < 0 && !alone {
		p.behind = p.told
		p.changes++
	}
	if p.firstEpoch < 0 {
		p.firstEpoch = epoch
	}
	p.leader, p.leaderEpoch = leader, epoch
}

// reaches notes that the partition is known to go as far as an offset,
// exclusive.
func (t *T) reaches(p model.Partition, end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	at.told = max(at.told, end)
}

// tells takes in how far a leader says that the partition goes.
func (t *T) tells(v *model.FetchObservation) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(v.Partition)
	if v.HighWatermark >= at.behind {
		at.behind = 0
	}
	at.told = max(at.told, endTold(v))
}

// reached is how far the partition is known to go.
func (t *T) reached(p model.Partition) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stateLocked(p).told
}

// reachedEach is reached for several partitions.
func (t *T) reachedEach(ps []model.Partition) (ends []int64) {
	for _, p := range ps {
		ends = append(ends, t.reached(p))
	}
	return ends
}

// lags reports whether an answer came from a leader that does not know yet how
// far the one before it had got. told is what was known when the request went
// out. Only an answer to a request that named the leader's epoch is surely not
// from another leader than the last; of others the metadata has to tell.
func (t *T) lags(v *model.FetchObservation, told int64) bool {
	if v.ErrorCode != 0 || v.HighWatermark >= told {
		return false
	}
	if !v.EpochValidated() {
		t.RefreshLeader(v.Partition)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return v.HighWatermark < t.stateLocked(v.Partition).behind
}

// stillNew waits a moment for a new leader. After the deadline it reports false:
// what the leader says counts as it stands, from then on.
func (t *T) stillNew(p model.Partition, deadline time.Time) bool {
	if time.Now().Before(deadline) {
		t.Sleep(wire.RetryBackoff, "the high watermark of a new leader of "+p.String())
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	at.behind, at.told = 0, 0
	return false
}

// leads reports whether a broker leads, as far as is known.
func (t *T) leads(broker int32, p model.Partition) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	leader := t.stateLocked(p).leader
	return leader < 0 || leader == broker
}

// IsNewLeaderEpoch reports whether a leader epoch began while the trial looked on.
func (t *T) IsNewLeaderEpoch(p model.Partition, epoch int32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return epoch > t.stateLocked(p).firstEpoch
}

// epochSent is the leader epoch that a Fetch named for a partition, -1 for none.
func epochSent(req *kmsg.FetchRequest, index int32) int32 {
	for i := range req.Topics {
		for _, partition := range req.Topics[i].Partitions {
			if partition.Partition == index {
				return partition.CurrentLeaderEpoch
			}
		}
	}
	return -1
}

// SameLeaderEpoch reports whether one leader, in one epoch, surely gave both answers.
// Brokers refuse a request that names another epoch than theirs; of requests
// that cannot name one, it is known only if the epoch is the same to this day.
func (t *T) SameLeaderEpoch(before, v *model.FetchObservation) bool {
	switch {
	case before.EpochValidated() && v.EpochValidated(), len(t.Features().Brokers) == 1:
		return true
	case v.LeaderEpoch < 0:
		return false
	}
	same := false
	t.Try(func() {
		t.RefreshLeader(v.Partition)
		t.HighWatermark(v.Partition) // refused, if the metadata is old
		same = t.LeaderEpoch(v.Partition) == v.LeaderEpoch
	})
	return same
}

// MarkDeleted puts what is known of a partition aside: its topic is gone, and one of
// the same name may come.
func (t *T) MarkDeleted(p model.Partition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	grave := model.Partition{Topic: p.Topic + " (deleted)", Index: p.Index}
	for i := range t.order {
		if t.order[i] == p {
			t.order[i] = grave
		}
	}
	t.partitionStates[grave] = t.partitionStates[p]
	t.partitionStates[grave].gone = true
	delete(t.partitionStates, p)
	for _, v := range t.fetches {
		if v.Partition == p {
			v.Partition = grave
		}
	}
}
