package txns

import (
	"math"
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

func TestChangedEpochIsNotConfirmed(t *testing.T) {
	f := Finding{untracked: 2}
	require.True(t, f.update([]Finding{{ProducerEpoch: 1}}))
	require.Zero(t, f.untracked)
}

func TestCoordinatorProbesCoverTheTransactionLog(t *testing.T) {
	for _, partitions := range []int32{1, 50, 64, 961} {
		covered := make(map[int32]bool)
		for _, id := range coordinatorProbes() {
			var hash int32
			for _, r := range id {
				hash = 31*hash + r
			}
			covered[max(hash, -hash)%partitions] = true
		}
		require.Len(t, covered, int(partitions))
	}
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
		line := Finding{TransactionalID: id, Verdict: Running}.Line("-q")
		require.Contains(t, line, want)
		require.NotContains(t, line, "\x1b")
	}
}
