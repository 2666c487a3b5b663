package audit

import (
	"cmp"
	"hash/maphash"
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// replicaSet has a bit for each replica of a comparison, by index.
type replicaSet uint64

const maxReplicas = 64

func (s replicaSet) has(i int) bool { return s&(1<<i) != 0 }

// version is one record of a key on one replica.
type version struct {
	offset                  int64
	lacking                 replicaSet // the replicas without it; empty if that needs no explanation
	hasValue, transactional bool
}

// keyState follows one key, from a record on that only some replicas hold.
type keyState struct {
	hash   uint64
	latest []version // the latest committed record, by replica; the zero value if none
	open   int       // the number of txnWrites that have this key, and 1 if it is pinned
}

// unexplained returns the replicas that lack a holder's latest record, and have no later one.
func (k *keyState) unexplained(holder int) (lacking replicaSet) {
	v := k.latest[holder]
	for i, other := range k.latest {
		if v.lacking.has(i) && other.offset <= v.offset {
			lacking |= 1 << i
		}
	}
	return lacking
}

// txnWrites holds the latest record of each followed key in an open transaction on one replica.
type txnWrites map[*keyState]version

// keyLedger finds the committed records whose absence from a replica no later record explains.
// It follows a key only while the key has such a record, or one in an open transaction.
//
// Keys are hashed. A collision could hide a record, but not add one. Records without a key count
// as one key, of which only the differences are added.
type keyLedger struct {
	replicas int
	seed     maphash.Seed
	keys     map[uint64]*keyState
	writes   int // the entries of all txnWrites
}

// noKey is the hash of a null key.
const noKey = 0

func newKeyLedger(replicas int) *keyLedger {
	return &keyLedger{replicas: replicas, seed: maphash.MakeSeed(), keys: map[uint64]*keyState{}}
}

// pinned returns a ledger for one replica, which follows the keys of some records to its end.
func (l *keyLedger) pinned(records []*loneRecord) *keyLedger {
	p := &keyLedger{replicas: 1, seed: l.seed, keys: map[uint64]*keyState{}}
	for _, r := range records {
		p.keys[r.key] = &keyState{hash: r.key, latest: make([]version, 1), open: 1}
	}
	return p
}

// size returns the number of entries in memory.
func (l *keyLedger) size() int { return len(l.keys) + l.writes }

// add takes a replica's next record. txn is nil outside transactions. Add the records of all replicas
// in offset order.
func (l *keyLedger) add(replica int, txn txnWrites, r *model.Record, lacking replicaSet) {
	hash := uint64(noKey)
	switch {
	case r.Key != nil:
		hash = maphash.Bytes(l.seed, r.Key)
	case lacking == 0:
		return
	}
	k := l.keys[hash]
	if k == nil {
		if lacking == 0 {
			return
		}
		k = &keyState{hash: hash, latest: make([]version, l.replicas)}
		l.keys[hash] = k
	}
	v := version{r.Offset, lacking, r.Value != nil, txn != nil}
	if txn == nil {
		k.latest[replica] = v
		l.release(k)
		return
	}
	if _, known := txn[k]; !known {
		k.open++
		l.writes++
	}
	txn[k] = v
}

// end applies or discards a transaction's records.
func (l *keyLedger) end(replica int, txn txnWrites, committed bool) {
	l.writes -= len(txn)
	for k, v := range txn {
		k.open--
		if committed && v.offset >= k.latest[replica].offset {
			k.latest[replica] = v
		}
		l.release(k)
	}
}

// release stops following a key that needs no explanation.
func (l *keyLedger) release(k *keyState) {
	for holder := range k.latest {
		if k.open > 0 || k.unexplained(holder) != 0 {
			return
		}
	}
	delete(l.keys, k.hash)
}

// loneRecord is a committed record that a replica holds and others lack.
type loneRecord struct {
	version
	holder int
	key    uint64 // the hash
}

func (r *loneRecord) isTombstone() bool { return !r.hasValue && r.key != noKey }

// unexplained returns the remaining records, in offset order.
func (l *keyLedger) unexplained() (records []loneRecord) {
	for _, k := range l.keys {
		for holder, v := range k.latest {
			v.lacking = k.unexplained(holder)
			if v.lacking != 0 {
				records = append(records, loneRecord{v, holder, k.hash})
			}
		}
	}
	slices.SortFunc(records, func(a, b loneRecord) int {
		return cmp.Or(cmp.Compare(a.offset, b.offset), cmp.Compare(a.holder, b.holder))
	})
	return records
}
