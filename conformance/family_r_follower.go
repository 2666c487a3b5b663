package conformance

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// followerRead reads from a follower while a transaction is open, and after it.
func followerRead(t *T) {
	b := t.NewExpectedLog()
	w, other := b.NewProducer(), b.NewProducer()
	w.WriteTxn(true, 2)
	other.WriteTxn(false, 2)
	b.WriteNonTransactional(1)
	t.WaitStable(b.Partition)
	spec := t.nearFollower(b.Partition)
	first := w.Write(1)
	b.WriteNonTransactional(1)
	a := t.caughtUp(b.Partition, spec, first)
	t.Expect(a.LastStableOffset == first && a.End() == first, b.Partition, first,
		fmt.Sprintf("%s at the follower: LSO %d and batches up to there", a.DescribeRequest(), first), fmt.Sprintf("LSO %d, batches up to %d", a.LastStableOffset, a.End()))
	b.WantFetch(a, t.ReadLog(b.Partition))
	w.Commit()
	t.WaitStable(b.Partition)
	l := b.VerifyLog()
	t.caughtUp(b.Partition, spec, l.End)
	for _, a := range b.WantAllFetches(l, 0, spec) {
		t.Precondition(a.Broker == spec.Broker-1, "%s was answered by broker %d", a.DescribeRequest(), a.Broker)
	}
	b.WantDelivered(0, spec)
}

// nearFollower is a Fetch as clients send it that the leader sent to a follower.
// Without one the scenario is skipped.
func (t *T) nearFollower(p model.Partition) FetchSpec {
	racks := t.racks()
	replicas := t.replicas(p)
	for _, b := range replicas[1:] {
		rack := racks[b]
		if rack == "" || rack == racks[replicas[0]] {
			continue
		}
		named := int32(-1)
		t.WaitUntil(t.Scale(PropagationTimeout), "a replica near a reader", func() bool {
			named = t.preferredReplica(p, rack)
			return named >= 0
		})
		if named >= 0 && named != replicas[0] {
			return FetchSpec{Isolation: model.ReadCommitted, Broker: named + 1, Rack: rack, Lane: "follower", MaxWait: LongMaxWait}
		}
	}
	t.Skip(ReasonNoFollower, "no broker was named as nearer to a reader of a rack than the leader of "+p.String())
	return FetchSpec{}
}

// racks are those of the brokers that have one.
func (t *T) racks() map[int32]string {
	e := t.DoUnthrottled(wire.Bootstrap, "metadata", t.Features().BrokerMetadataRequest())
	out := map[int32]string{}
	for _, b := range e.Response.(*kmsg.MetadataResponse).Brokers {
		if b.Rack != nil {
			out[b.NodeID] = *b.Rack
		}
	}
	return out
}

// preferredReplica is who the leader sends a reader in a rack to, -1 for nobody
// (KIP-392).
func (t *T) preferredReplica(p model.Partition, rack string) int32 {
	req := t.FetchRequest(p, 0, FetchSpec{Isolation: model.ReadCommitted, Rack: rack})
	e := t.DoUnthrottled(t.Leader(p), "fetch", req)
	rp := FindPartition(e.Response.(*kmsg.FetchResponse), p.Index)
	switch {
	case rp == nil || rp.ErrorCode != 0 && !IsRetriable(rp.ErrorCode):
		why, cause := DescribeFetchError(rp, e.Response.(*kmsg.FetchResponse).ErrorCode)
		t.InconclusiveCausef(cause, "fetch of %s with a rack: %s", p, why)
	case rp.ErrorCode != 0:
		t.RefreshLeader(p)
	default:
		return rp.PreferredReadReplica
	}
	return -1
}

// caughtUp waits until a follower's last stable offset is where the leader has
// it. Its answer is from the beginning of the partition. A follower may be slow,
// or throttled; one that has the records has to let readers have them.
func (t *T) caughtUp(p model.Partition, spec FetchSpec, lso int64) FetchResult {
	var a FetchResult
	if !t.WaitUntil(t.Scale(SettleTimeout), "a follower of "+p.String(), func() bool {
		a = t.Fetch(p, 0, spec)
		t.RequireReadable(a)
		return a.LastStableOffset >= lso
	}) {
		if a.HighW < lso {
			t.Inconclusivef("broker %d follows %s to %d within %s, where the leader is at %d: replicas may be slow", a.Broker, p, a.HighW, t.Scale(SettleTimeout), lso)
		}
		t.ReportAs(Live, p, a.LastStableOffset, fmt.Sprintf("LSO %d at the follower within %s", lso, t.Scale(SettleTimeout)), fmt.Sprintf("LSO %d", a.LastStableOffset))
		t.Stop(Inconclusive, "the follower does not follow")
	}
	t.Precondition(len(a.Batches) > 0, "the follower of %s answers without batches", p)
	return a
}
