package failover

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// followerRead reads from a follower while a transaction is open, and after it.
func followerRead(t *harness.T) {
	b := t.NewExpectedLog()
	w, other := b.NewProducer(), b.NewProducer()
	w.WriteTxn(true, 2)
	other.WriteTxn(false, 2)
	b.WriteNonTransactional(1)
	t.WaitStable(b.Partition)
	spec := nearFollower(t, b.Partition)
	first := w.Write(1)
	b.WriteNonTransactional(1)
	a := caughtUp(t, b.Partition, spec, first)
	t.Expect(a.LastStableOffset == first && a.End() == first, b.Partition, first,
		fmt.Sprintf("%s at the follower: LSO %d and batches up to there", a.DescribeRequest(), first), fmt.Sprintf("LSO %d, batches up to %d", a.LastStableOffset, a.End()))
	b.WantFetch(a, t.ReadLog(b.Partition))
	w.Commit()
	t.WaitStable(b.Partition)
	l := b.VerifyLog()
	caughtUp(t, b.Partition, spec, l.End)
	for _, a := range b.WantAllFetches(l, 0, spec) {
		t.Precondition(a.Broker == spec.Broker-1, "%s was answered by broker %d", a.DescribeRequest(), a.Broker)
	}
	b.WantDelivered(0, spec)
}

// nearFollower is a Fetch as clients send it that the leader sent to a follower.
// Without one the scenario is skipped.
func nearFollower(t *harness.T, p model.Partition) harness.FetchSpec {
	racks := racks(t)
	replicas := replicas(t, p)
	for _, b := range replicas[1:] {
		rack := racks[b]
		if rack == "" || rack == racks[replicas[0]] {
			continue
		}
		named := int32(-1)
		t.WaitUntil(t.Scale(harness.PropagationTimeout), "a replica near a reader", func() bool {
			named = preferredReplica(t, p, rack)
			return named >= 0
		})
		if named >= 0 && named != replicas[0] {
			return harness.FetchSpec{Isolation: model.ReadCommitted, Broker: named + 1, Rack: rack, Lane: "follower", MaxWait: harness.LongMaxWait}
		}
	}
	t.Skip(harness.ReasonNoFollower, "no broker was named as nearer to a reader of a rack than the leader of "+p.String())
	return harness.FetchSpec{}
}

// racks are those of the brokers that have one.
func racks(t *harness.T) map[int32]string {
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
func preferredReplica(t *harness.T, p model.Partition, rack string) int32 {
	req := t.FetchRequest(p, 0, harness.FetchSpec{Isolation: model.ReadCommitted, Rack: rack})
	e := t.DoUnthrottled(t.Leader(p), "fetch", req)
	rp := model.FindPartition(e.Response.(*kmsg.FetchResponse), p.Index)
	switch {
	case rp == nil || rp.ErrorCode != 0 && !wire.IsRetriable(rp.ErrorCode):
		why, cause := harness.DescribeFetchError(rp, e.Response.(*kmsg.FetchResponse).ErrorCode)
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
func caughtUp(t *harness.T, p model.Partition, spec harness.FetchSpec, lso int64) harness.FetchResult {
	var a harness.FetchResult
	if !t.WaitUntil(t.Scale(harness.SettleTimeout), "a follower of "+p.String(), func() bool {
		a = t.Fetch(p, 0, spec)
		t.RequireReadable(a)
		return a.LastStableOffset >= lso
	}) {
		if a.HighWatermark < lso {
			t.Inconclusivef("broker %d follows %s to %d within %s, where the leader is at %d: replicas may be slow", a.Broker, p, a.HighWatermark, t.Scale(harness.SettleTimeout), lso)
		}
		t.ReportAs(harness.Live, p, a.LastStableOffset, fmt.Sprintf("LSO %d at the follower within %s", lso, t.Scale(harness.SettleTimeout)), fmt.Sprintf("LSO %d", a.LastStableOffset))
		t.Stop(harness.Inconclusive, "the follower does not follow")
	}
	t.Precondition(len(a.Batches) > 0, "the follower of %s answers without batches", p)
	return a
}
