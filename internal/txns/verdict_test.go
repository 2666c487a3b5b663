package txns

import (
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestClassify(t *testing.T) {
	now, tp := time.Now(), TopicPartition{"orders", 0}
	for _, tt := range []struct {
		state     string
		timeout   time.Duration
		included  bool
		want      Verdict
		untracked int
	}{
		{"Ongoing", time.Hour, true, Running, 0},
		{"Ongoing", time.Second, true, Late, 0},
		{"Ongoing", math.MaxInt32 * time.Millisecond, true, Prepared, 0},
		{"PrepareCommit", time.Second, true, Ending, 0},
		{"PrepareAbort", time.Second, true, Ending, 0},
		{"PrepareEpochFence", time.Second, true, Ending, 0},
		{"Ongoing", time.Hour, false, Unknown, 1},
		{"PrepareCommit", time.Hour, false, Unknown, 1},
		{"CompleteCommit", time.Hour, false, Unknown, 1},
		{"Empty", time.Hour, false, Unknown, 1},
		{"FutureState", time.Hour, false, Unknown, 0},
	} {
		stale := Transaction{ID: "app", State: "Empty"}
		listed := Transaction{ID: "app", State: tt.state, Started: now.Add(-time.Minute), Timeout: tt.timeout, Partitions: map[TopicPartition]bool{tp: tt.included}}
		f := Finding{TopicPartition: tp}
		newEvidence([]Transaction{stale, listed, stale}, nil).classify(&f, now)
		require.Equal(t, tt.want, f.Verdict, "%+v", tt)
		require.Equal(t, tt.untracked, f.untracked, "%+v", tt)
	}
}

func TestWriteDisprovesHanging(t *testing.T) {
	for _, later := range []Finding{{ProducerEpoch: 1}, {lastSequence: 1}, {LastTimestamp: 1}} {
		f := Finding{Verdict: Unknown, watch: watch{untracked: 2}}
		require.True(t, f.update([]Finding{later}))
		require.True(t, f.update([]Finding{later}), "a quiet round does not clear it")
		f.conclude()
		require.Equal(t, Unknown, f.Verdict, "%+v", later)
		require.Contains(t, f.Reason, "still writing")
	}
}

// Each round is a coordinator's state without the partition, and the second in
// which its transaction started. The records have epoch 0.
func TestProofWaitsForAnOngoingTransaction(t *testing.T) {
	for rounds, want := range map[string]string{
		"Empty:0 Empty:0":                     "hanging unfenced",
		"CompleteAbort:1 CompleteAbort:1":     "hanging unfenced",
		"CompleteCommit:1 CompleteCommit:1":   "hanging unfenced committed",
		"Ongoing:1 Ongoing:1":                 "unknown unfenced active",
		"Empty:0 Ongoing:1":                   "unknown unfenced active",
		"PrepareCommit:1 Ongoing:2":           "unknown unfenced active",
		"CompleteAbort:1 Ongoing:2 Ongoing:2": "unknown unfenced active",
		"Ongoing:1 CompleteAbort:1":           "hanging unfenced active",
		"Ongoing:1 Ongoing:2":                 "hanging unfenced active",
		"Empty:0 CompleteAbort:1 Ongoing:2":   "hanging unfenced active",
		"Ongoing:1 Ongoing:2:fenced":          "hanging",
		"Ongoing:1:fenced Ongoing:1:fenced":   "hanging",
	} {
		var f Finding
		for round := range strings.FieldsSeq(rounds) {
			fields := strings.Split(round, ":")
			started, err := strconv.ParseInt(fields[1], 10, 64)
			require.NoError(t, err)
			state := Transaction{ID: "app", State: fields[0], Started: time.Unix(started, 0), ProducerEpoch: int16(len(fields) - 2)}
			stale := Transaction{ID: "app", State: "Empty"}
			listed := []Transaction{state}
			if state.Ongoing() {
				listed = append(listed, stale)
			}
			newEvidence(listed, nil).classify(&f, time.Now())
		}
		f.conclude()
		got := []string{string(f.Verdict)}
		for name, set := range map[string]bool{"unfenced": f.Unfenced(), "active": f.ProducerActive(), "committed": strings.Contains(f.Reason, "last transaction committed")} {
			if set {
				got = append(got, name)
			}
		}
		require.ElementsMatch(t, strings.Fields(want), got, rounds)
		require.Equal(t, f.Verdict == Hanging, strings.Contains(f.Reason, "an abort tears it"), rounds)
	}
}

func TestLowerEpochIsAnotherProducer(t *testing.T) {
	f := Finding{ProducerEpoch: 40}
	for range 2 {
		newEvidence([]Transaction{{ID: "innocent", State: "CompleteCommit"}}, nil).classify(&f, time.Now())
	}
	f.conclude()
	require.Equal(t, Hanging, f.Verdict)
	require.Empty(t, f.TransactionalID)
	require.False(t, f.Unfenced())
	require.NotContains(t, f.Reason, "last transaction committed")
}

func TestNextStepOfARunningTransactionIsToWait(t *testing.T) {
	f := Finding{TransactionalID: "app", Verdict: Running, Age: 2 * time.Second, Timeout: time.Hour}
	require.Equal(t, "wait for its producer, or 59m58s for its timeout; for details: rcc txn describe app", f.Next().String())
	f.Age = 20 * time.Minute
	require.Equal(t, "wait for its producer, or 40m0s for its timeout; if the producer is gone for good: rcc txn terminate app", f.Next().String())
}

func TestACLProbesAvoidMoreSpecificACLs(t *testing.T) {
	probes := aclProbes([]kmsg.DescribeACLsResponseResource{
		{ResourceName: "pay", ResourcePatternType: kmsg.ACLResourcePatternTypePrefixed},
		{ResourceName: "pay~rcc-probe-", ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral},
	})
	require.ElementsMatch(t, []string{"\x7frcc-probe-", "pay\x7frcc-probe-", "pay~rcc-probe-"}, probes)
}

func TestLineKeepsTheIDAsText(t *testing.T) {
	for id, want := range map[string]string{
		"a; $(b)": `terminate 'a; $(b)' -q`,
		"--yes":   `terminate -q -- --yes`,
		"a\x1b\n": `terminate $'a\033\012' -q`,
	} {
		line := Finding{TransactionalID: id, Verdict: Late}.Line("-q")
		require.Contains(t, line, want)
		require.NotContains(t, line, "\x1b")
	}
}
