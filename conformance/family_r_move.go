package conformance

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
)

// movedWhileOpen moves the leader of one of a transaction's two partitions
// before it goes on there, and again before it ends.
func movedWhileOpen(t *T, commit bool) {
	ps, w := t.NewPartitions(2), t.NewProducer()
	replicas := t.replicas(ps[0])
	t.WriteNonTransactional(ps[0], 1)
	d := t.deed(w)
	first := d.write(ps[0])
	d.write(ps[1])
	t.moveOpen(ps[0], replicas[1], first)
	if r := d.tryWrite(ps[0]); !r.OK() {
		d.cutShort("Produce to "+ps[0].String()+" after its leader moved", r)
	} else {
		t.moveOpen(ps[0], replicas[len(replicas)-1], first)
		t.moveOpen(ps[0], replicas[0], first)
		d.end(commit)
	}
	for _, p := range ps {
		t.WaitMarker(p, d.gen.ID, 1)
	}
	t.wantDone(d)
}

// moveOpen moves a partition's leader, and asserts that a transaction holds the
// partition back from its first record on.
func (t *T) moveOpen(p model.Partition, to int32, first int64) {
	end := t.HighWatermark(p)
	t.moveLeader(p, to)
	t.WaitHighWatermark(p, end)
	t.WantEventualLSO(p, first)
	a := t.FetchCommitted(p, 0)
	t.WantOpenTxnsHidden(a)
	t.ExpectAs(Must, a.End() <= first, p, first, fmt.Sprintf("%s at broker %d: nothing from %d on, where a transaction is open", a.DescribeRequest(), to, first),
		fmt.Sprintf("batches up to %d", a.End()))
	t.Precondition(a.Broker == to, "%s was answered by broker %d, not by %d", a.DescribeRequest(), a.Broker, to)
}

// Sizes of R-02.
const (
	movedWriters = 4
	movedEach    = 50 // aborted transactions of each writer
)

// movedAfterAborts reads the same log from each replica as it leads.
func movedAfterAborts(t *T) {
	b := t.NewExpectedLog()
	replicas := t.replicas(b.Partition)
	p1, p2 := b.NewProducer(), b.NewProducer()
	p1.Write(2)
	p2.Write(1)
	b.WriteNonTransactional(1)
	p2.Abort()
	p1.Commit()
	var all []func()
	for _, w := range b.NewProducers(movedWriters) {
		all = append(all, func() {
			for range movedEach {
				w.Write(1)
				w.FinishNoWait(false)
			}
			w.WaitMarkers()
		})
	}
	t.Concurrently(all...)
	p1.WriteTxn(true, 1)
	t.WaitStable(b.Partition)
	l := b.VerifyLog()
	for _, to := range append(replicas[1:], replicas[0]) {
		t.moveLeader(b.Partition, to)
		t.WaitHighWatermark(b.Partition, l.End)
		b.wantSame(l, to)
	}
}

// wantSame asserts that a new leader gives what the log was before.
func (b *ExpectedLog) wantSame(l *model.Log, leader int32) {
	t := b.T
	if !t.WantEventualLSO(b.Partition, l.End) {
		return
	}
	wide := FetchSpec{Isolation: model.ReadUncommitted}
	raw := t.FetchRange(b.Partition, 0, l.End, wide)
	t.WantBatches(l, l.End, model.ReadUncommitted, fmt.Sprintf("broker %d", leader), BatchesOf(raw))
	t.wantSameRecords(l, raw)
	listed := b.WantAllFetches(l, 0, FetchSpec{})
	b.WantAllFetches(l, l.End/2, FetchSpec{PartitionMaxBytes: movedWindow})
	b.WantDelivered(0, FetchSpec{})
	for _, a := range append(raw, listed...) {
		t.Precondition(a.Broker == leader, "%s was answered by broker %d, not by %d", a.DescribeRequest(), a.Broker, leader)
	}
	t.Notef("broker %d lists %d aborted transactions", leader, len(AbortedTxnsOf(listed)))
}

// movedWindow makes a reader take many answers for the log of R-02, in bytes.
const movedWindow = 2 << 10

// wantSameRecords asserts that answers hold what the log did.
func (t *T) wantSameRecords(l *model.Log, answers []FetchResult) {
	for _, a := range answers {
		for _, b := range model.U11(a.View, l) {
			if b.Severity == model.Failure {
				t.Expect(false, l.Partition, b.Offset, fmt.Sprintf("%s at broker %d: %s", a.DescribeRequest(), a.Broker, b.Expected), b.Observed)
				return
			}
		}
	}
}

// deed is a transaction over several partitions as its producer knows it.
type deed struct {
	*Producer
	gen   ProducerIdentity
	order []model.Partition
	bases map[model.Partition][]int64 // of the batches that were acknowledged
	fate  model.Fate                  // as it was acknowledged; Open: nobody knows
}

// deed begins a producer's next transaction.
func (t *T) deed(w *Producer) *deed {
	return &deed{Producer: w, gen: w.Identity(), bases: map[model.Partition][]int64{}, fate: model.Open}
}

// write is [Producer.Write] of one record, with a note of it.
func (d *deed) write(p model.Partition) int64 {
	base := d.Producer.Write(p, 1)
	d.note(p, base)
	return base
}

// tryWrite is write, for answers that a script wants to see.
func (d *deed) tryWrite(p model.Partition) Response {
	r := d.Producer.TryWrite(p, 1)
	if r.OK() {
		d.note(p, r.BaseOffset)
	}
	return r
}

func (d *deed) note(p model.Partition, base int64) {
	if d.bases[p] == nil {
		d.order = append(d.order, p)
	}
	d.bases[p] = append(d.bases[p], base)
}

// end ends the transaction. If that is refused, whoever takes over the ID finds
// out what became of it.
func (d *deed) end(commit bool) {
	r := d.TryEndTxn(commit)
	switch {
	case !r.OK():
		d.cutShort("EndTxn", r)
	case commit:
		d.fate = model.Committed
	default:
		d.fate = model.Aborted
	}
}

// cutShort ends what its producer was refused to go on with: clean failures are
// legal where leaders move. Other errors end the script.
func (d *deed) cutShort(what string, r Response) {
	if !r.HasError(FencedProduceErrors) && !r.HasError(FencedEndTxnErrors) && r.Code != kerr.UnknownProducerID.Code {
		r.Stop(d.T, what)
	}
	d.T.Notef("%s: %s", what, r)
	d.Fence()
}

// wantDone asserts that a transaction is whole: every acknowledged batch is
// there, with one outcome, which is the acknowledged one, and readers get what
// the logs say from there on.
func (t *T) wantDone(d *deed) {
	logs := map[model.Partition]*model.Log{}
	for _, p := range d.order {
		logs[p] = t.WantCommitted(p, d.bases[p][0])
	}
	t.wantWholeDeed(d, logs)
}

// wantWholeDeed is wantDone for logs that were read already.
func (t *T) wantWholeDeed(d *deed, logs map[model.Partition]*model.Log) {
	want := d.fate
	for _, p := range d.order {
		l := logs[p]
		for _, base := range d.bases[p] {
			at, ok := l.Find(base)
			if !t.ExpectSafe(Must, ok && l.Batches[at].ProducerID == d.gen.ID && !l.Batches[at].Control(), p, base,
				fmt.Sprintf("the acknowledged batch of %s", d.gen), l.String()) {
				return
			}
			fate := l.Fate(at)
			if want == model.Open {
				want = fate // whatever it is, it is the same everywhere
			}
			open := fate == model.Open || want == model.Open
			if !t.ExpectTxnEnd(Must, open, fate == want && fate != model.Open, p, base, fmt.Sprintf("%s is %s as a whole", d.gen, want),
				fmt.Sprintf("%s at %d of %s", fate, base, p)) {
				return
			}
		}
	}
}
