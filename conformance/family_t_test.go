package conformance

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/kafkatest"
)

// RunOnce runs a script against a fake broker, once.
func RunOnce(t *testing.T, level Level, script func(*T)) Result {
	t.Helper()
	r, err := NewRunner(t.Context(), Config{
		Options: []kgo.Opt{kgo.SeedBrokers(kafkatest.Fake(t, kafkatest.Config{}).Addrs()...)}, RunID: RunID(t),
	})
	require.NoError(t, err)
	defer r.Close()
	s := &Scenario{ID: "Z-00", Class: Must, run: func(t *T) {
		t.Precondition(true, "")
		script(t)
	}}
	return r.RunAttempt(t.Context(), s, level, 1)
}

// A broker counts from the first partition that a transaction has, and not from
// the acknowledgement of a batch: from its timeout on, nothing may be said of
// the last stable offset.
func TestATransactionExpiresByItsBeginning(t *testing.T) {
	for _, level := range []Level{TV1, TV2} {
		result := RunOnce(t, level, func(tr *T) {
			ps, w := tr.NewPartitions(2), tr.NewProducerWithID(tr.NewTransactionalID(), time.Minute)
			w.Write(ps[0], 1)
			began := time.Now()
			tr.Sleep(100*time.Millisecond, "the next batch")
			w.Write(ps[1], 1)
			for _, p := range ps {
				require.WithinRange(t, tr.partitionStates[p].openTxns[0].expires, began.Add(30*time.Second), began.Add(time.Minute))
			}
			w.Commit()
			tr.Sleep(10*time.Millisecond, "the next transaction")
			began = time.Now()
			w.Write(ps[0], 1)
			require.WithinRange(t, tr.partitionStates[ps[0]].openTxns[1].expires, began.Add(30*time.Second), time.Now().Add(time.Minute))
			w.Commit()
		})
		require.Equal(t, Pass, result.Outcome, "%s %s", level, result.Reason)
	}
}

// Once the marker of a transaction that timed out was seen, the partition is
// quiet again, so that its ends are judged.
func TestAPartitionIsQuietAfterATimeout(t *testing.T) {
	result := RunOnce(t, TV1, func(tr *T) {
		p, w := tr.NewPartition(), tr.NewProducerWithID(tr.NewTransactionalID(), 200*time.Millisecond)
		w.Write(p, 1)
		_, quiet := tr.idleState(p)
		require.True(t, quiet, "before the timeout")
		tr.Sleep(210*time.Millisecond, "the timeout")
		_, quiet = tr.idleState(p)
		require.False(t, quiet, "when the broker may abort")
		tr.WaitTimeoutAbort(w)
		_, quiet = tr.idleState(p)
		require.True(t, quiet, "after the marker")
		require.True(t, tr.TryWaitStable(p))
	})
	require.Equal(t, Pass, result.Outcome, result.Reason)
	require.Equal(t, 1, result.Judged["U12"])
}

// A log without what was written does not say how that ended. What was committed
// has to be there.
func TestNothingHasNoFate(t *testing.T) {
	for want, outcome := range map[model.Fate]Outcome{model.Aborted: Inconclusive, model.Committed: Fail} {
		result := RunOnce(t, TV1, func(tr *T) {
			p := tr.NewPartition()
			tr.WantTxnOutcome(tr.ReadLog(p), ProducerIdentity{7, 0}, want)
		})
		require.Equal(t, outcome, result.Outcome, "%s: %s", want, result.Reason)
	}
}

// Who gets nothing of what was aborted may not have got that far.
func TestWhatAbortedMustNotHoldReadersBack(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]func(*T, model.Partition){
		"settled":   func(t *T, p model.Partition) { t.WantEventuallyStable(p) },
		"committed": func(t *T, p model.Partition) { t.WantCommitted(p, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			aborts := func(t *T) {
				p, w := t.NewPartition(), t.NewProducer()
				t.WriteNonTransactional(p, 1)
				w.Write(p, 2)
				w.Abort()
				t.Precondition(true, "")
				script(t, p)
			}
			r, _ := behind(t, lagging(time.Hour), quickly, NewCase(aborts))
			require.Equal(t, Fail, r.Outcome, r.Reason)
			r, _ = behind(t, lagging(400*time.Millisecond), quickly, NewCase(aborts))
			require.Equal(t, Pass, r.Outcome, "%s\n%s", r.Reason, findingsOf(r))
		})
	}
}

// The second attempt must not find what the first one left open.
func TestASecondAttemptHasNamesOfItsOwn(t *testing.T) {
	first, second := &T{Case: &Scenario{ID: "T-01"}, TxnVersion: TV1}, &T{Case: &Scenario{ID: "T-01"}, TxnVersion: TV1, attempt: 2}
	require.NotEqual(t, first.label(), second.label())
}
