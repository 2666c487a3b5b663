package kafkatest

import (
	"fmt"
	"sync"
	"time"
)

// txnKey identifies a transaction of a [Load].
type txnKey struct {
	Writer uint16
	Txn    uint32
}

// txnState is a producer's view of one transaction.
type txnState struct {
	CommitRequested bool      // if false, the transaction cannot have committed
	ConfirmedAt     time.Time // time of the commit acknowledgement; zero if there was none
}

// Ledger tracks the acknowledged records and commits of a [Load].
type Ledger struct {
	mu    sync.Mutex
	acked map[int32][]ackedRecord
	txns  map[txnKey]*txnState
}

type ackedRecord struct {
	Entry
	plain bool
	at    time.Time
}

func newLedger() *Ledger {
	return &Ledger{acked: map[int32][]ackedRecord{}, txns: map[txnKey]*txnState{}}
}

func (l *Ledger) recordAck(partition int32, e Entry, plain bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked[partition] = append(l.acked[partition], ackedRecord{e, plain, time.Now()})
}

// updateTxn applies update to a transaction's state, creating the state if
// necessary.
func (l *Ledger) updateTxn(k txnKey, update func(*txnState)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.txns[k] == nil {
		l.txns[k] = &txnState{}
	}
	update(l.txns[k])
}

// Confirmed returns, by offset, the time at which each record's commit or
// non-transactional write was acknowledged. It omits aborted and unconfirmed
// records.
func (l *Ledger) Confirmed(partition int32) map[int64]time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	confirmedAt := map[int64]time.Time{}
	for _, e := range l.acked[partition] {
		if e.plain {
			confirmedAt[e.Offset] = e.at
		} else if state := l.txns[txnKey{e.Writer, e.Txn}]; !state.ConfirmedAt.IsZero() {
			confirmedAt[e.Offset] = state.ConfirmedAt
		}
	}
	return confirmedAt
}

// Comparison is the result of [Ledger.Compare].
type Comparison struct {
	Records, Plain, Markers                int
	Committed, Aborted                     int      // transactions with records in the log
	Unknown, UnknownCommitted              int      // transactions with an unconfirmed commit, and those that did commit
	Violations                             []string // descriptions of the first MaxFindings violations
	Contradictions, LostAcknowledged, Torn int

	when func(partition int32, offset int64) string
}

// MaxFindings limits the number of violation messages. Further violations are
// only counted.
const MaxFindings = 20

func (a *Comparison) addViolation(count *int, format string, args ...any) {
	*count++
	if len(a.Violations) < MaxFindings {
		a.Violations = append(a.Violations, fmt.Sprintf(format, args...))
	}
}

// Compare checks the ledger against the log. Every acknowledged record and known
// outcome must match the log, and each transaction must have the same outcome in
// all partitions. The callback formats a record's write time for violation
// messages.
func (l *Ledger) Compare(logs map[int32]*PartitionLog, when func(partition int32, offset int64) string) *Comparison {
	a := &Comparison{when: when}
	type located struct {
		LogRecord
		partition int32
	}
	latest := map[txnKey]located{}
	for p, log := range logs {
		a.Markers += log.Markers
		for _, e := range log.Records {
			a.Records++
			if e.Outcome == Plain {
				a.Plain++
				continue
			}
			k := txnKey{e.Writer, e.Txn}
			if before, ok := latest[k]; ok && before.Outcome != e.Outcome {
				a.addViolation(&a.Torn, "torn transaction in Kafka's log: %s, but %s; written %s",
					before.ending(before.partition), e.ending(p), a.when(p, e.Offset))
			}
			latest[k] = located{e, p}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.compareAcknowledged(a, logs)
	for k, record := range latest {
		a.checkTxn(k, l.txns[k], record.Outcome)
	}
	return a
}

func (l *Ledger) compareAcknowledged(a *Comparison, logs map[int32]*PartitionLog) {
	for p, entries := range l.acked {
		for _, e := range entries {
			if i, found := Find(logs[p].Records, e.Offset); !found || logs[p].Records[i].Stamp != e.Stamp {
				a.addViolation(&a.LostAcknowledged, "partition %d offset %d (%v) was acknowledged but is not in the log; written %s",
					p, e.Offset, e.Stamp, a.when(p, e.Offset))
			}
		}
	}
}

func (a *Comparison) checkTxn(k txnKey, state *txnState, outcome TxnOutcome) {
	switch {
	case state == nil || outcome == Open:
		a.addViolation(&a.Contradictions, "writer %d, transaction %d is open or not in the ledger: log has %q, ledger has %+v", k.Writer, k.Txn, outcome, state)
	case !state.ConfirmedAt.IsZero() && outcome != Committed, !state.CommitRequested && outcome != Aborted:
		a.addViolation(&a.Contradictions, "writer %d, transaction %d has conflicting outcomes: log has %q, ledger has %+v", k.Writer, k.Txn, outcome, *state)
	case state.CommitRequested && state.ConfirmedAt.IsZero():
		a.Unknown++
		if outcome == Committed {
			a.UnknownCommitted++
		}
	}
	if outcome == Committed {
		a.Committed++
	} else {
		a.Aborted++
	}
}
