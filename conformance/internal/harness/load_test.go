package harness_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// A correct cluster violates no invariant when transactions interleave at random
// and fetches share connections.
func TestNoFalsePositivesUnderLoad(t *testing.T) {
	seed := testseed.Add(t, 0)
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) { requirePassUnderLoad(t, c, seed, nil) })
}

func TestNoFalsePositivesDuringLeaderChanges(t *testing.T) {
	seed := testseed.Add(t, 0)
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		requirePassUnderLoad(t, c, seed, func(t *harness.T, ps []model.Partition, end time.Time) {
			for n := int32(0); time.Now().Before(end); n = (n + 1) % 3 {
				for _, p := range ps {
					_ = c.Fake().MoveTopicPartition(p.Topic, p.Index, n)
				}
				t.Sleep(100*time.Millisecond, "the next leader change")
			}
		})
	})
}

// requirePassUnderLoad produces and fetches concurrently and requires the
// scenario to pass. If background is not nil, it runs alongside the load.
func requirePassUnderLoad(t *testing.T, c *kafkatest.Cluster, seed uint64, background func(*harness.T, []model.Partition, time.Time)) {
	t.Helper()
	s := harnesstest.NewCase(func(t *harness.T) {
		ps := t.NewPartitions(2)
		end := time.Now().Add(2 * time.Second)
		var all []func()
		if background != nil {
			all = append(all, func() { background(t, ps, end) })
		}
		for i := range 4 {
			all = append(all, func() { writeAtRandom(t, ps, seed+uint64(i), end) })
		}
		for i := range 3 {
			all = append(all, func() { readAtRandom(t, ps, seed+uint64(i), end) })
		}
		all = append(all, func() {
			for time.Now().Before(end) {
				t.WriteNonTransactional(ps[0], 1)
				t.Sleep(20*time.Millisecond, "the next batch")
			}
		})
		t.Concurrently(all...)
		for _, p := range ps {
			t.Precondition(len(t.ReadLog(p).Transactions) > 0, "no transactions")
		}
	})
	s.TxnVersions = harness.EachTV
	r := harnesstest.RunCaseOn(t, c, s)
	require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
	require.NotZero(t, r.Judged["U10"])
	t.Log(r.Judged)
}

func writeAtRandom(t *harness.T, ps []model.Partition, seed uint64, end time.Time) {
	rnd := rand.New(rand.NewPCG(1, seed))
	w := t.NewProducer()
	for first := true; first || time.Now().Before(end); first = false {
		if w.TxnVersion < harness.TV2 && rnd.IntN(3) == 0 {
			w.AddPartitions(ps...) // a partition may be added but never written to
		}
		for range 1 + rnd.IntN(3) {
			w.Write(ps[rnd.IntN(len(ps))], 1+rnd.IntN(3))
		}
		switch rnd.IntN(6) {
		case 0:
			w.EndTxn(true)
		case 1:
			w.EndTxn(false)
		case 2:
			w = t.NewProducerWithID(w.TransactionalID, harness.DefaultTxnTimeout)
		case 3:
			w.Abort()
		default:
			w.Commit()
		}
		if rnd.IntN(8) == 0 {
			// It is left open for the coordinator to abort. On a busy machine, that can precede the write.
			short := t.NewProducerWithID(t.NewTransactionalID(), 500*time.Millisecond)
			short.WriteUnlessTimedOut(ps[rnd.IntN(len(ps))])
		}
	}
	w.Init()
}

func readAtRandom(t *harness.T, ps []model.Partition, seed uint64, end time.Time) {
	rnd := rand.New(rand.NewPCG(2, seed))
	for first := true; first || time.Now().Before(end); first = false {
		p := ps[rnd.IntN(len(ps))]
		t.Fetch(p, rnd.Int64N(t.HighWatermark(p)+1), harness.FetchSpec{Isolation: int8(rnd.IntN(2)), PartitionMaxBytes: int32(1 + rnd.IntN(2000))})
	}
}
