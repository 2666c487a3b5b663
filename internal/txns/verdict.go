package txns

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Verdict classifies an open transaction.
type Verdict string

// The verdicts. rcconsumer documents them.
const (
	Running  Verdict = "running"
	Late     Verdict = "late"
	Ending   Verdict = "ending"
	Prepared Verdict = "prepared"
	Hanging  Verdict = "hanging"
	Unknown  Verdict = "unknown"
)

// Transaction is a coordinator's state of one transactional ID.
type Transaction struct {
	ID            string
	Coordinator   int32
	State         string
	ProducerID    int64
	ProducerEpoch int16
	Started       time.Time // zero if unknown
	Timeout       time.Duration
	Partitions    map[TopicPartition]bool // while it ends, those without a marker

	err error // the broker listed the ID but did not describe it
}

// TwoPhase reports whether an external coordinator decides the outcome. Kafka
// marks such a transaction with the largest timeout (KIP-939).
func (t Transaction) TwoPhase() bool { return t.Timeout == math.MaxInt32*time.Millisecond }

// Ongoing reports whether the transaction is open and undecided.
func (t Transaction) Ongoing() bool { return t.State == "Ongoing" }

func (t Transaction) ending() bool {
	return t.State == "PrepareCommit" || t.State == "PrepareAbort" || t.State == "PrepareEpochFence"
}

func (t Transaction) idle() bool {
	return t.State == "Empty" || t.State == "CompleteCommit" || t.State == "CompleteAbort" || t.State == "Dead"
}

// evidence holds one round of responses from the coordinators. Each error is a
// gap in the proof that a transaction is hanging.
type evidence struct {
	byProducer map[int64][]Transaction // two brokers can list an ID while its coordinator moves
	incomplete error                   // a request to a broker failed
	hidden     error                   // brokers may have omitted transactional IDs
	offline    error                   // some transactional IDs may have no coordinator
}

func newEvidence(listed []Transaction, err error) *evidence {
	e := &evidence{byProducer: make(map[int64][]Transaction), incomplete: err}
	described := make(map[string]bool)
	for _, t := range listed {
		if t.err == nil {
			e.byProducer[t.ProducerID] = append(e.byProducer[t.ProducerID], t)
			described[t.ID] = true
		}
	}
	for _, t := range listed {
		if moved := described[t.ID] && errors.Is(t.err, kerr.NotCoordinator); !moved {
			e.incomplete = cmp.Or(e.incomplete, wrap(kmsg.DescribeTransactions, t.Coordinator, t.err))
		}
	}
	return e
}

// lookup returns the coordinator's state of f's producer, which is zero if no
// broker lists it. tracked means that the coordinator may yet write a marker.
func (e *evidence) lookup(f *Finding) (t Transaction, tracked bool) {
	for _, listed := range e.byProducer[f.ProducerID] {
		if listed.ProducerEpoch < f.ProducerEpoch {
			continue // a former coordinator's state, or another cluster's producer ID in restored data
		}
		recognized := listed.Ongoing() || listed.ending()
		if !listed.idle() && (listed.Partitions[f.TopicPartition] || !recognized) {
			return listed, true
		}
		if !t.Ongoing() { // the other may be from the former coordinator
			t = listed
		}
	}
	return t, false
}

// classify updates the verdict of f. It never decides on Hanging, which takes
// several rounds.
func (e *evidence) classify(f *Finding, now time.Time) {
	t, tracked := e.lookup(f)
	if t.ID != "" {
		f.TransactionalID = t.ID
		f.Coordinator = t.Coordinator
	}
	f.Age = -1
	f.Timeout = -1
	if f.LastTimestamp >= 0 {
		f.Age = max(-1, now.Sub(time.UnixMilli(f.LastTimestamp)))
	}
	if tracked {
		if !t.Started.IsZero() {
			f.Age = max(0, now.Sub(t.Started))
		}
		if !t.TwoPhase() {
			f.Timeout = t.Timeout
		}
		f.Verdict, f.Reason = t.verdict(now)
		f.untracked = 0
		return
	}
	gap := cmp.Or(e.incomplete, e.hidden)
	if t.ID == "" {
		gap = cmp.Or(gap, e.offline)
	}
	if gap != nil {
		f.Verdict = Unknown
		f.Reason = gap.Error()
		f.untracked = 0
		return
	}
	f.Verdict = Unknown
	f.Reason = "possibly hanging, but not yet confirmed"
	f.onCoordinator(t, f.ProducerEpoch)
	f.untracked++
}

func (t Transaction) verdict(now time.Time) (Verdict, string) {
	switch {
	case t.ending():
		return Ending, "the coordinator is in state " + t.State + " and has yet to write the marker"
	case !t.Ongoing():
		return Unknown, fmt.Sprintf("unrecognized transaction state %q", t.State)
	case t.TwoPhase():
		return Prepared, "a two-phase commit, which only its application ends"
	case !t.Started.IsZero() && now.Sub(t.Started) > t.Timeout:
		return Late, "past its timeout, so the coordinator should abort it soon"
	default:
		return Running, "its producer or its timeout will end it"
	}
}
