package conformance

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// jsonRoundTrip returns the report after a JSON round trip.
func jsonRoundTrip(t *testing.T, report *Report) *Report {
	t.Helper()
	text, err := json.Marshal(report)
	require.NoError(t, err)
	out := new(Report)
	require.NoError(t, json.Unmarshal(text, out))
	return out
}

// The replay test uses the core mutants and the one that zeroes control batch
// CRCs. The other mutants violate the same invariants.
const (
	lastCoreMutant = 48
	zeroCRCMutant  = 105
)

func TestReplayReproducesInvariantViolations(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs every core mutant")
	t.Parallel()
	found := map[string]bool{}
	for _, m := range mutant.All() {
		if m.ConsumerOnly || m.Brokers > 1 || m.TimeoutScale > 0 || m.Number > lastCoreMutant && m.Number != zeroCRCMutant {
			continue
		}
		t.Run(fmt.Sprintf("%d %s", m.Number, m.Name), func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				proxy := harnesstest.NewProxy(t, c, m.NewFault())
				report, err := Run(t.Context(), Config{
					Options: proxy.Options(), RunID: harnesstest.RunID(t), Select: []string{"A-01", "L-05"},
				})
				require.NoError(t, err)
				for _, replayed := range jsonRoundTrip(t, report).Replay() {
					f := replayed.Finding
					if f.Invariant == "" {
						require.Equal(t, Skip, replayed.Outcome)
						continue
					}
					found[f.Invariant] = true
					require.Equal(t, f.Outcome, replayed.Outcome, "%s in %s: originally %s, on replay %s%s\n%s", f.Invariant, replayed.Result.ID, f.Observed, replayed.Observed, replayed.Reason, f.Exchanges)
				}
			})
		})
	}
	for _, name := range []string{"U1", "U2b", "U3", "U4", "U5", "U7", "U9", "U10", "U12", "U13"} {
		require.True(t, found[name], "no mutant violated %s: %v", name, found)
	}
}

func TestReplaySkipsFindingsWithoutEvidence(t *testing.T) {
	t.Parallel()
	evidence := Answer{Version: 12, Isolation: model.ReadCommitted, Body: compress([]byte("nonsense"))}
	for name, f := range map[string]Finding{
		"scenario assertion": {},
		"no response":        {Invariant: "U5"},
		"oversized response": {Invariant: "U5", Answers: []Answer{{}}},
		"malformed response": {Invariant: "U5", Answers: []Answer{evidence}},
		"invalid gzip":       {Invariant: "U5", Answers: []Answer{{Body: []byte("nonsense")}}},
		"no log":             {Invariant: "U9"},
		"unknown invariant":  {Invariant: "U99", Answers: []Answer{{Body: compress(nil)}}},
	} {
		t.Run(name, func(t *testing.T) {
			f.Subject = OfCluster
			f.Outcome = Fail
			report := &Report{Results: []Result{{Findings: []Finding{f}}}}
			replayed := report.Replay()
			require.Len(t, replayed, 1)
			require.Equal(t, Skip, replayed[0].Outcome)
			require.NotEmpty(t, replayed[0].Reason)
		})
	}
	clientFinding := Finding{Subject: OfClient("kgo"), Outcome: Fail}
	require.Empty(t, (&Report{Results: []Result{{Findings: []Finding{clientFinding}}}}).Replay())
}

func TestReplayClearsFindingIfResponseIsValid(t *testing.T) {
	t.Parallel()
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = 12
	topic := kmsg.NewFetchResponseTopic()
	partition := kmsg.NewFetchResponseTopicPartition()
	for _, first := range []int64{3, 7, 7} {
		entry := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
		entry.ProducerID = 1
		entry.FirstOffset = first
		partition.AbortedTransactions = append(partition.AbortedTransactions, entry)
	}
	for name, tt := range map[string]struct {
		entries int
		want    Outcome
	}{"duplicate entry": {3, Fail}, "unique entries": {2, Pass}} {
		t.Run(name, func(t *testing.T) {
			partition := partition
			partition.AbortedTransactions = partition.AbortedTransactions[:tt.entries]
			topic.Partitions = []kmsg.FetchResponseTopicPartition{partition}
			resp.Topics = []kmsg.FetchResponseTopic{topic}
			evidence := Answer{Version: 12, Isolation: model.ReadCommitted, Body: compress(resp.AppendTo(nil))}
			f := Finding{Subject: OfCluster, Outcome: Fail, Invariant: "U5", Answers: []Answer{evidence}}
			replayed := (&Report{Results: []Result{{Findings: []Finding{f}}}}).Replay()
			require.Equal(t, tt.want, replayed[0].Outcome, replayed[0].Reason)
		})
	}
}

func TestReplaySkipsOversizedEvidence(t *testing.T) {
	t.Parallel()
	mebibyte := compress(make([]byte, 1<<20))
	reasons := map[string][]Answer{"more than two responses": slices.Repeat([]Answer{{Body: mebibyte}}, 3)}
	if !testing.Short() {
		reasons["larger than 128 MiB"] = []Answer{{Body: slices.Repeat(mebibyte, 129)}}
	}
	for reason, responses := range reasons {
		f := Finding{Subject: OfCluster, Outcome: Fail, Invariant: "U5", Answers: responses}
		replayed := (&Report{Results: []Result{{Findings: []Finding{f}}}}).Replay()
		require.Equal(t, Skip, replayed[0].Outcome)
		require.Contains(t, replayed[0].Reason, reason)
	}
}

func compress(raw []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(raw) // writes to a bytes.Buffer cannot fail
	_ = w.Close()
	return b.Bytes()
}
