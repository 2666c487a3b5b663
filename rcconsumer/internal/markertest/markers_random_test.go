package markertest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// The programs of TestRandomReplicas get exactly the committed records with RequireMarkers, although each list is
// random, and the LSO stands anywhere until they have got all records below it. TestRandomFaultyLogs has the default.
func TestRandomWrongLists(t *testing.T) {
	const looksAhead = "a marker lies beyond the LSO"
	coverage := testseed.NewCoverage(t, map[string]int{looksAhead: 15})
	for i, seed := range testseed.Series(t, cmp.Or(*replicaCases, kafkatest.ByTier[uint64](20, 70, 500))) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			random, c := rand.New(rand.NewPCG(seed, 2)), coverage.NewCase()
			sc := drawReplicaCase(random)
			if size := sc.logs[0].BytesFrom(0); random.IntN(2) == 0 {
				sc.logs[0] = overlapping(logUniform(random, 17_000, size), size)
			}
			t.Logf("%+v", sc)
			rctest.WithSerialEnv(t, sc.Brokers, int32(sc.Partitions), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, sc.Shape)
				for p := range sc.Partitions {
					log := sc.logs[p%len(sc.logs)]
					r.add(1, log, random.Int64N(1+log.End()/2))
					env.Update(func() { env.Stubs[int32(p)].LSO = 0 })
				}
				env.Update(func() { env.EditFetch = forgeLists(rctest.NewRandom(seed)) })
				step := sc.program(r, random, append(sc.options(), rctest.RequireMarkers))
				for n := 0; !r.done(); n++ {
					require.Less(t, env.Elapsed(), 30*time.Minute, "stalled at %v", r.stored)
					r.raiseLSOs(random)
					step(n)
				}
				sc.checkRequests(r)
				c.Applies(looksAhead, slices.ContainsFunc(env.FetchesSince(0), func(f *rctest.RecordedFetch) bool { return f.Req.IsolationLevel == 0 && f.Bytes > 0 }))
			})
		})
	}
}

// forgeLists drops and invents aborted transactions.
func forgeLists(random *rand.Rand) func(*kmsg.FetchRequest, *kmsg.FetchResponse) {
	return func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
		for _, topic := range resp.Topics {
			for i := range topic.Partitions {
				p := &topic.Partitions[i]
				p.AbortedTransactions = p.AbortedTransactions[random.IntN(1+len(p.AbortedTransactions)):]
				for range random.IntN(4) {
					p.AbortedTransactions = append(p.AbortedTransactions, batchtest.Aborted(random.Int64N(4), random.Int64N(2+p.HighWatermark))...)
				}
			}
		}
	}
}

// raiseLSOs moves the LSO of each partition that has no record left below it to the end of a later batch.
func (r *replicaRead) raiseLSOs(random *rand.Rand) {
	r.env.UpdateOffsets(func() {
		for p := range int32(len(r.logs)) {
			stub, log := r.env.Stubs[p], r.logs[p]
			if left := log.Committed(r.stored[p]); len(left) > 0 && left[0] >= stub.LSO {
				batch, _ := log.Fetch(min(log.End()-1, left[0]+random.Int64N(log.End())), 1, true)
				stub.LSO = readahead.Measure(batch.RecordBatches, 0).End
			}
		}
	})
}
