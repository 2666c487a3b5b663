package txns

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	bt "example.com/readcommitted/internal/testkit/batchtest"
)

func TestProofDecidesWhichMarkerIsAllowed(t *testing.T) {
	parts := map[string]Part{
		"committed": {Result: Result{Committed: true}}, "aborted": {},
		"unknown": {Result: Result{Doubt: KeepsEpoch}}, "failed": {Result: Result{Doubt: "cannot read"}, Failed: true},
	}
	const always, forced, never = "always", "forced", "never"
	for words, tt := range map[string]struct{ commit, abort, next string }{
		"":                    {forced, always, "abort orders/0@5"},
		"committed":           {always, never, "commit orders/0@5"},
		"aborted":             {never, always, "abort orders/0@5"},
		"unknown":             {forced, always, "abort orders/0@5"},
		"failed":              {forced, forced, "abort orders/0@5"},
		"committed committed": {always, never, "commit orders/0@5"},
		"committed unknown":   {forced, never, "commit orders/0@5 --force"},
		"unknown aborted":     {never, always, "abort orders/0@5"},
		"aborted failed":      {never, forced, "abort orders/0@5"},
		"committed aborted":   {never, forced, "abort orders/0@5 --force"},
		"aborted committed":   {never, forced, "abort orders/0@5 --force"},
	} {
		var proof Proof
		for word := range strings.FieldsSeq(words) {
			proof = append(proof, parts[word])
		}
		for m, want := range map[Marker]string{Commit: tt.commit, Abort: tt.abort} {
			require.Equal(t, want == always, proof.Refusal(m, false) == nil, "%s after %s", m, words)
			require.Equal(t, want != never, proof.Refusal(m, true) == nil, "forced %s after %s", m, words)
		}
		f := Finding{TopicPartition: TopicPartition{"orders", 0}, StartOffset: 5, Verdict: Hanging}
		require.Equal(t, "rcc txn "+tt.next, f.WithProof(proof).Next().Command, words)
	}
}

func TestEndWritesNoMarkerThatTheProofRefuses(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.forget()
		hanging := f.in.Prove(t.Context(), f.blocked(t, Hanging)[0])
		require.NoError(t, hanging.Proof.Refusal(Abort, false), "a cluster without a history")
		require.ErrorIs(t, f.in.End(t.Context(), hanging, Commit, false), ErrUnproven)
		require.Zero(t, f.markers.Hits())
	})
}

// prove takes a log in which the producer's records hang from offset 0 on.
func (f *lookupFixture) prove(lastEpoch int16, log ...bt.Entry) Proof {
	f.ForgeLog(f.t, "orders", nil, log...)
	return f.in.Prove(f.t.Context(), Finding{
		TopicPartition: TopicPartition{"orders", 0}, Verdict: Hanging, ProducerID: f.producerID, ProducerEpoch: lastEpoch, LastTimestamp: f.ago(time.Hour),
	}).Proof
}

func TestProveLooksUpEachEpochOfTheRecords(t *testing.T) {
	withLookup(t, func(t *testing.T, f *lookupFixture) {
		f.commit()
		for epoch, commits := range []bool{false, false, true} {
			f.transaction(int16(epoch+1), commits)
		}
		proof := f.prove(3, f.data(0, 0, time.Hour), bt.Data(1, 1).Txn(f.producerID+1).Epoch(2), f.data(2, 1, time.Hour), f.data(3, 3, time.Hour))
		require.Equal(t, "epoch 0 committed, epoch 1 aborted, epoch 3 committed", proof.String())
	})
}

func TestProveReadsALongPartitionOnlyForASecondEpoch(t *testing.T) {
	for lastEpoch, want := range []string{"epoch 0 committed", "epoch 0 committed, epoch 1 committed", "epoch 0 committed, epoch 2 committed, other epochs unknown"} {
		withLookup(t, func(t *testing.T, f *lookupFixture) {
			f.commit()
			f.transaction(1, true)
			f.transaction(2, true)
			log := bt.Log{f.data(0, 0, time.Hour)}
			for offset := range int64(2 * testLimit / fillerBytes) {
				log = append(log, bt.Data(offset+1, offset+1).Size(fillerBytes))
			}
			log = append(log, f.data(log.End(), int16(lastEpoch), time.Hour))
			require.Equal(t, want, f.prove(int16(lastEpoch), log...).String())
		})
	}
}

func TestAbortNeedsNoACLForTheHistoryButWaitsForAnOutage(t *testing.T) {
	for failure, refused := range map[*kerr.Error]bool{kerr.TopicAuthorizationFailed: false, kerr.NotLeaderForPartition: true} {
		withLookup(t, func(t *testing.T, f *lookupFixture) {
			f.commit()
			f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: StateTopic, Err: failure, Count: -1})
			proof := f.prove(0, f.data(0, 0, time.Hour))
			require.Contains(t, proof.Doubt(), failure.Message)
			require.Equal(t, refused, proof.Refusal(Abort, false) != nil)
		})
	}
}
