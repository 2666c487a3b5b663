package failover

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// movedWhileOpen runs R-01 with a commit or an abort. It moves the leader of one
// of a transaction's two partitions between two writes, and again before EndTxn.
func movedWhileOpen(t *harness.T, commit bool) {
	ps, w := t.NewPartitions(2), t.NewProducer()
	replicas := replicas(t, ps[0])
	t.WriteNonTransactional(ps[0], 1)
	d := newDeed(t, w)
	first := d.write(ps[0])
	d.write(ps[1])
	moveOpen(t, ps[0], replicas[1], first)
	if r := d.tryWrite(ps[0]); !r.OK() {
		d.cutShort("Produce to "+ps[0].String()+" after its leader moved", r)
	} else {
		moveOpen(t, ps[0], replicas[len(replicas)-1], first)
		moveOpen(t, ps[0], replicas[0], first)
		d.end(commit)
	}
	for _, p := range ps {
		t.WaitMarker(p, d.gen.ID, 1)
	}
	wantDone(t, d)
}

// moveOpen moves the leader of p and asserts that the LSO stays at first, the
// first offset of an open transaction.
func moveOpen(t *harness.T, p model.Partition, to int32, first int64) {
	end := t.HighWatermark(p)
	moveLeader(t, p, to)
	t.WaitHighWatermark(p, end)
	t.WantEventualLSO(p, first)
	a := t.FetchCommitted(p, 0)
	t.WantOpenTxnsHidden(a)
	t.ExpectAs(harness.Must, a.End() <= first, p, first, fmt.Sprintf("%s on broker %d: no batches at or after offset %d, where an open transaction starts", a.DescribeRequest(), to, first),
		fmt.Sprintf("batches up to %d", a.End()))
	t.Precondition(a.Broker == to, "%s was served by broker %d instead of broker %d", a.DescribeRequest(), a.Broker, to)
}

// Parameters of R-02.
const (
	movedWriters = 4
	movedEach    = 50
)

// movedAfterAborts runs R-02. It makes each replica the leader in turn and reads
// the log from it.
func movedAfterAborts(t *harness.T) {
	b := t.NewExpectedLog()
	replicas := replicas(t, b.Partition)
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
		moveLeader(t, b.Partition, to)
		t.WaitHighWatermark(b.Partition, l.End)
		wantSame(b, l, to)
	}
}

// wantSame asserts that the new leader serves l, the log as read before the
// leader change.
func wantSame(b *harness.ExpectedLog, l *model.Log, leader int32) {
	t := b.T
	if !t.WantEventualLSO(b.Partition, l.End) {
		return
	}
	wide := harness.FetchSpec{Isolation: model.ReadUncommitted}
	raw := t.FetchRange(b.Partition, 0, l.End, wide)
	t.WantBatches(l, l.End, model.ReadUncommitted, fmt.Sprintf("broker %d", leader), harness.BatchesOf(raw))
	wantSameRecords(t, l, raw)
	listed := b.WantAllFetches(l, 0, harness.FetchSpec{})
	b.WantAllFetches(l, l.End/2, harness.FetchSpec{PartitionMaxBytes: movedWindow})
	b.WantDelivered(0, harness.FetchSpec{})
	for _, a := range append(raw, listed...) {
		t.Precondition(a.Broker == leader, "%s was served by broker %d instead of broker %d", a.DescribeRequest(), a.Broker, leader)
	}
	t.Notef("broker %d lists %d aborted transactions", leader, len(harness.AbortedTxnsOf(listed)))
}

// movedWindow is a partition fetch limit, in bytes, small enough that reading
// the log of R-02 takes many fetches.
const movedWindow = 2 << 10

// wantSameRecords asserts that the records in the responses match l.
func wantSameRecords(t *harness.T, l *model.Log, answers []harness.FetchResult) {
	for _, a := range answers {
		for _, b := range model.U11(a.FetchObservation, l) {
			if b.Severity == model.Failure {
				t.Expect(false, l.Partition, b.Offset, fmt.Sprintf("%s on broker %d: %s", a.DescribeRequest(), a.Broker, b.Expected), b.Observed)
				return
			}
		}
	}
}

// deed is the producer's view of a multi-partition transaction.
type deed struct {
	*harness.Producer
	gen   harness.ProducerIdentity
	order []model.Partition
	bases map[model.Partition][]int64 // base offsets of acknowledged batches
	fate  model.TxnOutcome            // acknowledged outcome, or Open if unknown
}

// newDeed starts tracking the next transaction of w.
func newDeed(t *harness.T, w *harness.Producer) *deed {
	return &deed{Producer: w, gen: w.Identity(), bases: map[model.Partition][]int64{}, fate: model.Open}
}

// write produces one record to p, and tracks and returns its offset.
func (d *deed) write(p model.Partition) int64 {
	base := d.Producer.Write(p, 1)
	d.note(p, base)
	return base
}

// tryWrite is like write but returns the response instead of stopping the
// scenario on an error.
func (d *deed) tryWrite(p model.Partition) harness.Response {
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

// end commits or aborts the transaction. If EndTxn is rejected, the outcome
// stays unknown and end fences the producer to complete the transaction.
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

// cutShort completes the transaction after a rejected request by fencing its
// producer. A transaction may fail cleanly during a leader change, with a
// fencing error or UNKNOWN_PRODUCER_ID. Any other error stops the scenario.
func (d *deed) cutShort(what string, r harness.Response) {
	if !r.HasError(harness.FencedProduceErrors) && !r.HasError(harness.FencedEndTxnErrors) && r.Code != kerr.UnknownProducerID.Code {
		r.Stop(d.T, what)
	}
	d.T.Notef("%s: %s", what, r)
	d.Fence()
}

// wantDone asserts that the transaction is atomic and that read_committed
// fetches from its first offsets match the logs.
func wantDone(t *harness.T, d *deed) {
	logs := map[model.Partition]*model.Log{}
	for _, p := range d.order {
		logs[p] = t.WantCommitted(p, d.bases[p][0])
	}
	wantWholeDeed(t, d, logs)
}

// wantWholeDeed asserts that logs contain every acknowledged batch of the
// transaction, all with the same outcome. If EndTxn was acknowledged, the
// outcome must match it.
func wantWholeDeed(t *harness.T, d *deed, logs map[model.Partition]*model.Log) {
	want := d.fate
	for _, p := range d.order {
		l := logs[p]
		for _, base := range d.bases[p] {
			at, ok := l.Find(base)
			if !t.ExpectSafe(harness.Must, ok && l.Batches[at].ProducerID == d.gen.ID && !l.Batches[at].Control(), p, base,
				fmt.Sprintf("the acknowledged batch of %s", d.gen), l.String()) {
				return
			}
			fate := l.Outcome(at)
			if want == model.Open {
				want = fate // either outcome is valid if all batches share it
			}
			open := fate == model.Open || want == model.Open
			if !t.ExpectTxnEnd(harness.Must, open, fate == want && fate != model.Open, p, base, fmt.Sprintf("the whole transaction of %s is %s", d.gen, want),
				fmt.Sprintf("%s at offset %d of %s", fate, base, p)) {
				return
			}
		}
	}
}

// adminWait is the timeout of reassignment and election requests.
const adminWait = 10_000

// moveLeader makes a replica the preferred leader of p and triggers elections
// until it is the leader.
func moveLeader(t *harness.T, p model.Partition, to int32) {
	prefer(t, p, to)
	if !t.WaitUntil(t.Scale(harness.ReplicaSyncTimeout), "a new leader of "+p.String(), func() bool {
		elect(t, p)
		return t.RefreshLeader(p) == to
	}) {
		t.Inconclusivef("the leader of %s is still broker %d after a preferred leader election for broker %d", p, t.Leader(p), to)
	}
}

// replicas returns the replicas of p, leader first. It skips the scenario if
// there is only one.
func replicas(t *harness.T, p model.Partition) []int32 {
	leader := t.RefreshLeader(p)
	all := slices.DeleteFunc(holders(t, p), func(b int32) bool { return b == leader })
	if len(all) == 0 {
		t.Notef("%s has one replica", p)
		t.Skip(harness.ReasonFewBrokers, p.String()+" has one replica; the scenario needs 2")
	}
	return append([]int32{leader}, all...)
}

// holders returns the replicas of p in assignment order.
func holders(t *harness.T, p model.Partition) []int32 {
	for _, partition := range t.TopicMetadata(p.Topic).Partitions {
		if partition.Partition == p.Index {
			return slices.Clone(partition.Replicas)
		}
	}
	return nil
}

// prefer moves a replica to the front of the assignment of p. The replica set
// does not change, so no data is copied.
func prefer(t *harness.T, p model.Partition, first int32) {
	order := []int32{first}
	for _, b := range replicas(t, p) {
		if b != first {
			order = append(order, b)
		}
	}
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Version, req.TimeoutMillis = t.APIVersion(kmsg.AlterPartitionAssignments, harness.AnyVersion), adminWait
	partition := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
	partition.Partition, partition.Replicas = p.Index, order
	topic := kmsg.NewAlterPartitionAssignmentsRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	r := byController(t, "AlterPartitionReassignments", req, func(resp kmsg.Response) int16 {
		r := resp.(*kmsg.AlterPartitionAssignmentsResponse)
		for _, topic := range r.Topics {
			for _, partition := range topic.Partitions {
				if partition.ErrorCode != 0 {
					return partition.ErrorCode
				}
			}
		}
		return r.ErrorCode
	})
	if !r.OK() {
		r.SkipOrStop(t, "AlterPartitionReassignments for "+p.String())
	}
}

// elect triggers a preferred leader election for p. It ignores
// ELECTION_NOT_NEEDED and PREFERRED_LEADER_NOT_AVAILABLE.
func elect(t *harness.T, p model.Partition) {
	req := kmsg.NewPtrElectLeadersRequest()
	req.Version, req.TimeoutMillis = t.APIVersion(kmsg.ElectLeaders, harness.AnyVersion), adminWait
	topic := kmsg.NewElectLeadersRequestTopic()
	topic.Topic, topic.Partitions = p.Topic, []int32{p.Index}
	req.Topics = append(req.Topics, topic)
	r := byController(t, "ElectLeaders", req, func(resp kmsg.Response) int16 {
		r := resp.(*kmsg.ElectLeadersResponse)
		for _, topic := range r.Topics {
			for _, partition := range topic.Partitions {
				if partition.ErrorCode != 0 {
					return partition.ErrorCode
				}
			}
		}
		return r.ErrorCode
	})
	if !r.OK() && !r.HasError([]*kerr.Error{kerr.ElectionNotNeeded, kerr.PreferredLeaderNotAvailable}) {
		r.SkipOrStop(t, "ElectLeaders for "+p.String())
	}
}

// byController sends req to the bootstrap broker, which normally forwards it to
// the controller. After NOT_CONTROLLER it retries on the controller. code
// extracts the error code from a response.
func byController(t *harness.T, what string, req kmsg.Request, code func(kmsg.Response) int16) harness.Response {
	broker := wire.Bootstrap
	return t.Retry(what, func() harness.Response {
		e := t.Do(broker, "admin", req)
		if e.Err != nil {
			return harness.Response{Exchange: e, Err: e.Err}
		}
		r := harness.Response{Exchange: e, Code: code(e.Response)}
		switch r.Code {
		case kerr.NotController.Code:
			broker, r.Code = t.Controller(), kerr.RequestTimedOut.Code // retry on the controller
		case kerr.ReassignmentInProgress.Code:
			r.Code = kerr.RequestTimedOut.Code // retry after a backoff
		}
		return r
	})
}
