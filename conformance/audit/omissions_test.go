package audit_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// indexed serves a log from each broker, with the lists that its indexes give.
func indexed(logs ...*batchtest.Replica) *replicated {
	r := replicate(func() broker { return broker{lso: logs[0].End(), hw: logs[0].End()} })
	r.fetch = func(node int32, req *kmsg.FetchRequest) partition {
		wanted := req.Topics[0].Partitions[0]
		p, _ := logs[node].Fetch(wanted.FetchOffset, int(min(req.MaxBytes, wanted.PartitionMaxBytes)), true)
		p.LogStartOffset = 0
		if req.IsolationLevel == kafkatest.ReadUncommitted {
			p.AbortedTransactions = nil
		}
		return *p
	}
	return r
}

func randomTransactions(seed uint64) *batchtest.Replica {
	random := rand.New(rand.NewPCG(seed, 0))
	var log batchtest.Replica
	size, switching, producer := 30<<random.IntN(9), 2+random.IntN(40), int64(0)
	for range 20 + random.IntN(600) {
		if random.IntN(200) == 0 {
			log.LeaderEpoch++
		}
		if random.IntN(switching) == 0 {
			if random.IntN(8) > 0 {
				log.EndTxn(producer, random.IntN(2) == 0)
			}
			producer = random.Int64N(3)
		}
		switch n := random.IntN(20); {
		case n < 10:
			log.Write(producer, 1+random.IntN(2), random.IntN(size))
		case n < 18:
			log.EndTxn(producer, n < 13)
		case n < 19:
			log.EndTxn(random.Int64N(3), false)
		default:
			log.Write(batchtest.NoTxn, 1, random.IntN(4*size))
		}
	}
	for producer := range int64(3) {
		log.EndTxn(producer, false)
	}
	return &log
}

// The audit must fail if and only if some response in the window hides a transaction.
func TestRandomOmissionsAreFound(t *testing.T) {
	faulty := 0
	seeds := testseed.Series(t, kafkatest.ByTier[uint64](10, 60, 1000))
	for _, seed := range seeds {
		random := rand.New(rand.NewPCG(seed, 1))
		leader, follower := randomTransactions(seed), randomTransactions(seed)
		limit := 8000 << random.IntN(6)
		leader.Replicate(func() int { return 0 })
		follower.Replicate(func() int { return random.IntN(limit) })
		from, until := int64(0), leader.End()
		if random.IntN(2) == 0 {
			from = random.Int64N(until)
			until = from + 1 + random.Int64N(until-from)
		}
		hidden := false
		for offset := from; offset < until && !hidden; offset++ {
			_, hidden = follower.Fetch(offset, 1, true)
		}
		result := indexed(leader, leader, follower).audit(t, true, from, until)
		require.Equal(t, result.Verdict, indexed(follower).audit(t, false, from, until).Verdict, "seed %d, as the leader", seed)
		if !hidden {
			require.Equal(t, audit.Pass, result.Verdict, "seed %d: %+v", seed, result)
			continue
		}
		faulty++
		require.Equal(t, audit.Fail, result.Verdict, "seed %d", seed)
		require.Regexp(t, `^(U3 2@\d+ omitted-transactions(, )?)+$`, outline(result), "seed %d", seed)
	}
	t.Logf("%d of %d logs were faulty", faulty, len(seeds))
	require.GreaterOrEqual(t, faulty, len(seeds)/16)
}

// The last append grows until it hides one transaction, which lies before the last entry of the offset index.
func TestOnlyOmissionOfALongRunIsFound(t *testing.T) {
	var log batchtest.Replica
	for range 700 {
		log.WriteTxn(1, false, 1, 1, 1)
	}
	log.WriteTxn(2, true, 2, 1, 5000)
	first := log.End() - 3
	for hidden := false; !hidden; {
		first -= 2
		log.Replicate(func() int { return log.BytesFrom(0) - log.BytesFrom(first-1) })
		_, hidden = log.Fetch(first, 1, true)
	}
	r := indexed(&log)
	r.inSync = []int32{0}
	for _, replicas := range []bool{false, true} {
		require.Equal(t, fmt.Sprintf("U3 0@%d omitted-transactions", first), outline(r.audit(t, replicas, 0, log.End())), "replicas: %t", replicas)
	}
}

// A wrong entry has survived a truncation, and hides one transaction among many. No producer has a run.
func TestOmissionAfterAnElectionIsFound(t *testing.T) {
	var log batchtest.Replica
	var hidden int64
	for i := range int64(1000) {
		if i == 500 {
			log.LeaderEpoch++
			hidden = log.End()
		}
		log.Write(i%2, 1, 1)
		log.WriteTxn(2, false, 1, 1, 1)
		log.EndTxn(i%2, false)
	}
	log.Replicate(func() int { return 0 })
	r := indexed(&log, &log, &log)
	honest := r.fetch
	r.fetch = func(node int32, req *kmsg.FetchRequest) partition {
		p := honest(node, req)
		p.AbortedTransactions = slices.DeleteFunc(p.AbortedTransactions, func(e kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
			return node == 2 && e.FirstOffset == hidden && len(p.RecordBatches) < 100
		})
		return p
	}
	require.Equal(t, "U3 2@2000", outline(r.audit(t, true, 0, log.End())))
	require.Contains(t, outline(r.audit(t, true, hidden-1, log.End())), "U3 2@2000")
}

// An unclean election replaces a run of aborts with commits, after the audit has read it.
func TestReplacedRunAccusesNoLeader(t *testing.T) {
	r := replicate(func() broker {
		return holding(log{data(0, 0).Txn(7), abort(1, 7), data(2, 2).Txn(7), abort(3, 7), data(4, 18)})
	})
	r.brokers[0].aborted = []abortedTxn{{7, 0, 1}, {7, 2, 3}}
	r.brokers[0].before = when(false, 4, func(*broker) { r.elect(1) })
	r.brokers[1] = holding(log{data(0, 0).Txn(7), abort(1, 7), data(2, 2).Txn(7).LeaderEpoch(1), commit(3, 7).LeaderEpoch(1), data(4, 18).LeaderEpoch(1)})
	r.brokers[1].aborted = []abortedTxn{{7, 0, 1}}
	result := r.audit(t, false, 0, 19)
	require.EqualValues(t, 1, r.leader)
	require.Equal(t, audit.Pass, result.Verdict, "%+v", result)
}

func TestLimitOfProbesIsReported(t *testing.T) {
	kafkatest.SkipIfShort(t, "sends 10,000 probes")
	var log batchtest.Replica
	for i := range int64(2 * 10_002) {
		log.WriteTxn(i/2%2, false, 1, 1, 1)
	}
	log.Replicate(func() int { return 0 })
	r := indexed(&log)
	r.inSync = []int32{0}
	result := r.audit(t, true, 0, log.End())
	require.Empty(t, result.Findings)
	require.Contains(t, result.Undecided[0], "broker 0: offsets 40002 to 40007: not probed")
	require.Empty(t, result.PassedReplicas)
	require.Equal(t, new(int64(40002)), result.UnprobedFrom)

	result = r.audit(t, false, 0, log.End())
	require.Equal(t, audit.Inconclusive, result.Verdict)
	require.Contains(t, result.Undecided[0], "offsets 40002 to 40007: not probed")
	require.Equal(t, new(int64(40002)), result.UnprobedFrom)
	require.Equal(t, audit.Pass, r.audit(t, false, 40002, log.End()).Verdict)
}

// Each change of the producer ends a run, but must not probe the earlier runs again.
func TestRunIsProbedOnce(t *testing.T) {
	const commits = 200
	var log batchtest.Replica
	log.WriteTxn(1, false, 1, 1, 1)
	log.WriteTxn(1, false, 1, 1, 1)
	for i := range int64(commits) {
		log.WriteTxn(i%2, true, 1, 1, 1)
	}
	log.Replicate(func() int { return 0 })
	r := indexed(&log)
	honest, probes := r.fetch, 0
	r.fetch = func(node int32, req *kmsg.FetchRequest) partition {
		if p := req.Topics[0].Partitions[0]; p.FetchOffset == 2 && p.PartitionMaxBytes == 1 {
			probes++
		}
		return honest(node, req)
	}
	r.audit(t, false, 0, log.End())
	require.Equal(t, 2, probes, "one for the chunk's sample, and one for the run")
}
