package failover

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// followerRead runs R-06. It fetches from a follower while a transaction is open
// and again after the commit.
func followerRead(t *harness.T) {
	b := t.NewExpectedLog()
	w, other := b.NewProducer(), b.NewProducer()
	w.WriteTxn(true, 2)
	other.WriteTxn(false, 2)
	b.WriteNonTransactional(1)
	t.WaitStable(b.Partition)
	spec := followerFetchSpec(t, b.Partition)
	first := w.Write(1)
	b.WriteNonTransactional(1)
	a := waitFollowerLSO(t, b.Partition, spec, first)
	t.Expect(t.SameOffset(b.Partition, a.LastStableOffset, first) && t.SameOffset(b.Partition, a.End(), first), b.Partition, first,
		fmt.Sprintf("%s on the follower: LSO %d and all batches below it", a.DescribeRequest(), first), fmt.Sprintf("LSO %d, batches up to %d", a.LastStableOffset, a.End()))
	b.WantFetch(a, t.ReadLog(b.Partition))
	w.Commit()
	t.WaitStable(b.Partition)
	l := b.VerifyLog()
	waitFollowerLSO(t, b.Partition, spec, l.End)
	for _, a := range b.WantAllFetches(l, 0, spec) {
		t.Precondition(a.Broker == spec.Broker-1, "%s was served by broker %d", a.DescribeRequest(), a.Broker)
	}
	b.WantDelivered(0, spec)
}

// followerFetchSpec returns the FetchSpec of a consumer that the leader has
// redirected to a follower. It skips the scenario if the leader chooses no
// preferred read replica.
func followerFetchSpec(t *harness.T, p model.Partition) harness.FetchSpec {
	racks := racks(t)
	replicas := t.Replicas(p)
	for _, b := range replicas[1:] {
		rack := racks[b]
		if rack == "" || rack == racks[replicas[0]] {
			continue
		}
		preferred := int32(-1)
		t.WaitUntil(t.Scale(harness.PropagationTimeout), "a preferred read replica", func() bool {
			preferred = preferredReplica(t, p, rack)
			return preferred >= 0
		})
		if preferred >= 0 && preferred != replicas[0] {
			return harness.FetchSpec{Isolation: model.ReadCommitted, Broker: preferred + 1, Rack: rack, Lane: "follower", MaxWait: harness.LongMaxWait}
		}
	}
	t.Skip(harness.ReasonNoFollower, "no follower was chosen as the preferred read replica of "+p.String())
	return harness.FetchSpec{}
}

// racks returns the rack of each broker that has one.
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

// preferredReplica returns the leader's preferred read replica for a consumer in
// rack, or -1 if there is none (KIP-392).
func preferredReplica(t *harness.T, p model.Partition, rack string) int32 {
	req := t.FetchRequest(p, 0, harness.FetchSpec{Isolation: model.ReadCommitted, Rack: rack})
	e := t.DoUnthrottled(t.Leader(p), "fetch", req)
	rp := model.FindPartition(e.Response.(*kmsg.FetchResponse), p.Index)
	switch {
	case rp == nil || rp.ErrorCode != 0 && !wire.IsRetriable(rp.ErrorCode):
		why, cause := harness.DescribeFetchError(rp, e.Response.(*kmsg.FetchResponse).ErrorCode)
		t.InconclusiveCausef(cause, "fetch of %s with a rack ID: %s", p, why)
	case rp.ErrorCode != 0:
		t.RefreshLeader(p)
	default:
		return rp.PreferredReadReplica
	}
	return -1
}

// waitFollowerLSO waits until the follower's LSO reaches lso and returns its response
// to a fetch from offset 0. A slow or throttled follower makes the scenario
// inconclusive. A follower that has the records but does not advance its LSO
// violates liveness.
func waitFollowerLSO(t *harness.T, p model.Partition, spec harness.FetchSpec, lso int64) harness.FetchResult {
	var a harness.FetchResult
	if !t.WaitUntil(t.Scale(harness.SettleTimeout), "a follower of "+p.String(), func() bool {
		a = t.Fetch(p, 0, spec)
		t.RequireReadable(a)
		return a.LastStableOffset >= lso || t.SameOffset(p, a.LastStableOffset, lso)
	}) {
		if a.HighWatermark < lso {
			t.Inconclusivef("follower %d replicated %s only to offset %d within %s, but the leader is at %d; replication may be slow", a.Broker, p, a.HighWatermark, t.Scale(harness.SettleTimeout), lso)
		}
		t.ReportAs(harness.Live, p, a.LastStableOffset, fmt.Sprintf("LSO %d on the follower within %s", lso, t.Scale(harness.SettleTimeout)), fmt.Sprintf("LSO %d", a.LastStableOffset))
		t.Stop(harness.Inconclusive, "the follower's LSO did not advance")
	}
	t.Precondition(len(a.Batches) > 0, "the follower of %s returned no batches", p)
	return a
}
