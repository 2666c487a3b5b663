package history

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"strings"
	"time"
)

// Ending is the planned way for a transaction to end.
type Ending uint8

// Transaction endings.
const (
	NonTransactional    Ending = iota // a write outside any transaction
	Commit                            // commit normally
	Abort                             // abort normally
	Abandon                           // leave the transaction open until the transactional ID is reinitialized
	Zombie                            // like Abandon, but the fenced producer keeps writing
	Crash                             // like Abandon, but with a write in flight
	CommitAndDisconnect               // send the commit and disconnect; either outcome is valid if it is atomic
	numEndings
)

func (e Ending) String() string {
	return [...]string{"write", "commit", "abort", "abandon", "zombie", "crash", "leave"}[e]
}

// mayBeVisible reports whether a read_committed consumer may receive the records.
func (e Ending) mayBeVisible() bool {
	return e == NonTransactional || e == Commit || e == CommitAndDisconnect
}

// Fault is a network fault applied to one request of a transaction.
type Fault uint8

// Network faults.
const (
	NoFault  Fault = iota
	Delay          // delay the request
	Stall          // delay the response
	Drop           // discard the response
	Truncate       // disconnect halfway through the request
	Late           // deliver the request after the sender has disconnected
	numFaults
)

func (f Fault) String() string {
	return [...]string{"", "delayed", "stalled", "dropped", "cut", "late"}[f]
}

// Step selects the request that a Fault applies to.
type Step uint8

// Transaction steps.
const (
	OnAdd   Step = iota // the first AddPartitionsToTxn, if the producer sends any
	OnWrite             // the last Produce
	OnEnd               // EndTxn
	OnInit              // the next InitProducerId, if the producer is replaced
	numSteps
)

func (s Step) String() string { return [...]string{"add", "write", "end", "begin"}[s] }

// Plan lists each producer's actions but does not fix their interleaving.
type Plan struct {
	Partitions int
	Producers  []Producer
}

// Producer is one producer and its transactions, in order.
type Producer struct {
	OldProtocol bool // use the oldest transaction protocol that the cluster supports
	Txns        []Txn
}

// Txn is a planned transaction or non-transactional batch.
type Txn struct {
	Writes []Write
	Ending Ending
	Fault  Fault
	On     Step          // request that Fault applies to
	Wait   time.Duration // duration of Fault, if it involves a delay
}

// Write is one batch, followed by a pause.
type Write struct {
	Partition, Records int
	Pause              time.Duration
}

// PlanConfig sets the size of a plan and the failures it includes.
type PlanConfig struct {
	Partitions       int
	Producers        int // number of transactional producers
	NonTransactional int // number of non-transactional producers
	Transactions     int // per producer
	Pause            time.Duration
	Crashes          bool // producers crash, become zombies and are replaced
	Faults           bool // inject network faults into transactional producers' requests
}

// NewPlan generates a plan. The same arguments always yield the same plan.
func NewPlan(seed uint64, s PlanConfig) Plan {
	r := rand.New(rand.NewPCG(seed, 0x72616e646f6d))
	p := Plan{Partitions: s.Partitions}
	for i := range s.Producers + s.NonTransactional {
		a := Producer{OldProtocol: i%2 == 1}
		for range s.Transactions {
			if i < s.Producers {
				a.Txns = append(a.Txns, s.transaction(r))
			} else {
				a.Txns = append(a.Txns, Txn{Ending: NonTransactional, Writes: []Write{s.write(r)}})
			}
		}
		p.Producers = append(p.Producers, a)
	}
	return p
}

func (s PlanConfig) transaction(r *rand.Rand) Txn {
	t := Txn{Ending: s.ending(r)}
	for range 1 + r.IntN(4) {
		t.Writes = append(t.Writes, s.write(r))
	}
	if s.Faults && r.IntN(3) == 0 {
		t.Fault = 1 + Fault(r.IntN(int(numFaults-1)))
		t.On = Step(r.IntN(int(numSteps)))
		t.Wait = time.Duration(20+r.IntN(280)) * time.Millisecond
		if t.On == OnInit && t.Fault == Late {
			t.Fault = Drop // a late InitProducerId would legitimately abort the producer's next transaction
		}
	}
	return t
}

func (s PlanConfig) write(r *rand.Rand) Write {
	w := Write{Partition: r.IntN(s.Partitions), Records: 1 + r.IntN(4)}
	if s.Pause > 0 {
		w.Pause = time.Duration(r.Int64N(int64(s.Pause)))
		if r.IntN(50) == 0 {
			w.Pause *= 20 // occasionally stall inside a transaction
		}
	}
	return w
}

func (s PlanConfig) ending(r *rand.Rand) Ending {
	n := r.IntN(100)
	switch {
	case s.Crashes && n < 24:
		return Abandon + Ending(n/6)
	case n < 55:
		return Abort
	}
	return Commit
}

// Transactions returns the number of transactions and non-transactional batches.
func (p Plan) Transactions() int {
	n := 0
	for _, a := range p.Producers {
		n += len(a.Txns)
	}
	return n
}

// String formats the plan with one line per producer. Changing the format
// changes [Plan.Hash].
func (p Plan) String() string {
	var b strings.Builder
	for i, a := range p.Producers {
		if len(a.Txns) == 0 {
			continue
		}
		fmt.Fprintf(&b, "producer %d", i)
		if a.OldProtocol {
			b.WriteString(" (older protocol)")
		}
		b.WriteString(":")
		for k, t := range a.Txns {
			if k > 0 {
				b.WriteString(" |")
			}
			b.WriteString(t.String())
		}
		b.WriteString("\n")
	}
	return b.String()
}

func (t Txn) String() string {
	var b strings.Builder
	for _, w := range t.Writes {
		fmt.Fprintf(&b, " %dx%d", w.Partition, w.Records)
		if w.Pause > 0 {
			fmt.Fprintf(&b, "+%v", w.Pause.Round(time.Microsecond))
		}
	}
	b.WriteString(" " + t.Ending.String())
	if t.Fault != NoFault {
		fmt.Fprintf(&b, " (%s %s, %v)", t.On, t.Fault, t.Wait)
	}
	return b.String()
}

// Hash returns a fingerprint that identifies the plan in reports.
func (p Plan) Hash() uint64 {
	h := fnv.New64a()
	_, _ = fmt.Fprintf(h, "%d\n%s", p.Partitions, p)
	return h.Sum64()
}
