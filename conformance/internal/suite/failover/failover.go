// Package failover contains scenario family R, which checks leader changes and
// broker restarts, and family E, which ends transactions without a leader.
package failover

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
)

// Cases lists the scenarios of family R, sorted by ID.
var Cases = slices.SortedFunc(slices.Values(slices.Concat(replicaCases, brokerFaultCases)), func(a, b *harness.Case) int {
	return cmp.Compare(a.ID, b.ID)
})

// replicaCases lists the scenarios that need no hook. They move leaders, if at
// all, through the admin APIs.
var replicaCases = []*harness.Case{
	{
		ID: "R-01", Name: "leader-move-open", Class: harness.Must, Profile: harness.Extended, Typical: 4 * time.Second, Limit: 2 * time.Minute,
		Requirement:  "a transaction that is open during a leader change holds back the LSO on the new leader and ends atomically",
		Consequence:  "after a leader change, consumers receive uncommitted records or only part of a transaction",
		Precondition: "another broker became leader and served fetches while the transaction was open",
		Log:          "two partitions, the leader of the first moves at each bar: plain, open | open | commit, then the same with an abort",
		KnownBugs:    "Redpanda 21.10.1 lost transactional writes across a leader change; Redpanda 10671",
		Requires:     harness.LeaderMovePrerequisites,
		Run: func(t *harness.T) {
			for _, commit := range []bool{true, false} {
				leaderMoveWhileOpen(t, commit)
			}
		},
	},
	{
		ID: "R-02", Name: "leader-move-after-abort", Class: harness.Must, Profile: harness.Extended, Typical: 8 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "every replica returns the same records and the same aborted transactions when it becomes leader",
		Consequence:  "after a leader change, consumers return aborted records or miss committed records",
		Precondition: "every replica became leader and served its whole log",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 plain | 4 abort p2 | 5 commit p1 | 200 aborted transactions | 1 committed",
		KnownBugs:    "Redpanda 5751 and 7819: aborted transactions and records were read from different sources",
		Requires:     harness.LeaderMovePrerequisites,
		Run:          leaderMoveAfterAborts,
	},
	{
		ID: "R-06", Name: "follower-read", Class: harness.Should, Profile: harness.Extended, Typical: 2 * time.Second,
		Requirement:  "a preferred read replica returns the same committed records as the leader, and none at or after the first offset of an open transaction",
		Consequence:  "consumers receive different records from a follower than from the leader",
		Precondition: "the leader chose a follower as the preferred read replica for the consumer's rack, and the follower returned batches",
		Log:          "0..1 committed | 2 commit | 3..4 aborted | 5 abort | 6 plain | 7 open | 8 plain",
		Requires:     []harness.Prerequisite{harness.RequiresBrokers(2), harness.RequiresAPI(kmsg.Fetch, 11)},
		Run:          followerRead,
	},
}

// brokerFaultCases lists the scenarios that need a hook to stop, kill or pause
// brokers.
var brokerFaultCases = []*harness.Case{
	{
		ID: "R-03", Name: "coordinator-move", Class: harness.Must, Profile: harness.Destructive, Typical: 40 * time.Second, Limit: 8 * time.Minute,
		Requirement:  "a transaction that ends during a coordinator failover is atomic and has the acknowledged outcome",
		Consequence:  "when a broker stops, acknowledged records are lost or only part of a transaction is visible",
		Precondition: "EndTxn requests were in flight while their coordinator went down, and another broker became the coordinator",
		Log:          "three partitions; ten transactions, each on two partitions, end while their coordinator is stopped; ten more end while their coordinator is killed",
		KnownBugs:    "Redpanda 21.10.1 lost transactional writes across leader changes",
		Requires:     []harness.Prerequisite{harness.RequiresHook, harness.RequiresBrokers(2)},
		Exclusive:    true, Run: coordinatorMoves,
	},
	{
		ID: "R-04", Name: "restart-open", Class: harness.Must, Profile: harness.Destructive, Typical: 30 * time.Second, Limit: 8 * time.Minute,
		Requirement:  "a transaction that is open during a rolling restart holds back the LSO of its partitions throughout and ends atomically",
		Consequence:  "a restart exposes uncommitted records or loses part of a transaction",
		Precondition: "each broker stopped responding and restarted while the transactions were open",
		Log:          "three partitions: plain | t1 open, t2 open | plain | every broker restarts | commit t1 | abort t2",
		KnownBugs:    "Redpanda 7544 and 11130: the last stable offset jumps after a restart",
		Requires:     []harness.Prerequisite{harness.RequiresHook},
		Exclusive:    true, Run: restartWhileOpen,
	},
	{
		ID: "R-05", Name: "kill-after-ack", Class: harness.Must, Profile: harness.Destructive, Typical: 2 * time.Minute, Limit: 20 * time.Minute,
		Requirement:  "an acknowledged commit is durable in every partition, even if a leader is killed right after the acknowledgement",
		Consequence:  "all or part of a committed transaction is lost",
		Precondition: "in each round, the leader of one of the transaction's partitions stopped responding right after the acknowledgement",
		Log:          "three partitions, in each round: a record in each | commit | a leader is killed",
		KnownBugs:    "Redpanda 3003: state was applied before consensus was reached",
		Requires:     []harness.Prerequisite{harness.RequiresHook, harness.RequiresBrokers(3)},
		TxnVersions:  harness.NewestTV,
		Exclusive:    true, Run: killAfterAck,
	},
	{
		ID: "R-07", Name: "pause-leader", Class: harness.Live, Profile: harness.Destructive, Typical: 50 * time.Second, Limit: 8 * time.Minute,
		Requirement:  "after a leader resumes from a 20 s pause, transactions are committed and consumed within 60 s, and no consumer receives uncommitted records",
		Consequence:  "a temporary broker pause stalls applications permanently or exposes records that were never committed",
		Precondition: "the leader did not respond while producers and consumers were running",
		Log:          "three partitions with one consumer each; every transaction writes to two partitions; the leader of the first partition is paused",
		KnownBugs:    "Bufstream 0.1.0: consumers and producers stayed stuck long after a short pause",
		Requires:     []harness.Prerequisite{harness.RequiresHook},
		TxnVersions:  harness.NewestTV,
		Exclusive:    true, Run: pausedLeader,
	},
	{
		ID: "R-08", Name: "restart-with-empty-open", Class: harness.Live, Profile: harness.Destructive, Typical: 25 * time.Second, Limit: 8 * time.Minute, TxnVersions: harness.OnlyTV1,
		Requirement:  "a transaction that has no records when brokers restart can still be ended, and does not hold back the LSO afterwards",
		Consequence:  "consumers are blocked indefinitely by an empty transaction",
		Precondition: "the partition leader and the coordinators stopped responding and restarted after AddPartitionsToTxn",
		Log:          "t1 and t2 registered | brokers restart | 0 t1 | commit t1 | t2 ends without a record",
		KnownBugs:    "Redpanda 30003: a snapshot omitted empty transactions, and the LSO stopped advancing",
		Requires:     []harness.Prerequisite{harness.RequiresHook},
		Exclusive:    true, Run: restartEmptyOpen,
	},
}
