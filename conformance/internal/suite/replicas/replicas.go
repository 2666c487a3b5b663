// Package replicas contains scenario family N, which checks replicas that have copied, truncated
// or recovered their log. Each scenario gives a replica its log in one way, and then sweeps every
// replica with fetches.
package replicas

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
)

var (
	reassigns = []harness.Prerequisite{harness.RequiresAdmin, harness.RequiresBrokers(2), harness.RequiresAPI(kmsg.AlterPartitionAssignments, 0)}
	// With fewer brokers, transactions usually cannot go on while one is down.
	stopsFollower = []harness.Prerequisite{harness.RequiresHook, harness.RequiresBrokers(3)}
	truncates     = slices.Concat(stopsFollower, []harness.Prerequisite{
		harness.RequiresAdmin, harness.RequiresAPI(kmsg.AlterPartitionAssignments, 0), harness.RequiresAPI(kmsg.ElectLeaders, 0),
	})
)

const (
	sweepHolds = "every replica returns exactly the committed records, wherever a response starts and ends, "
	leaks      = "consumers receive aborted records or miss committed ones once that replica serves them"
	runsLog    = "p1 commits, aborts twice, commits and aborts | plain | p2 aborts while p1 commits | p2 commits"
	omitted    = "Apache Kafka since 3.9.1 omits aborted transactions (docs/kafka-faults.md#omitted-transactions)"
)

// Cases lists the scenarios of family N, sorted by ID.
var Cases = inFamily([]*harness.Case{
	{
		ID: "N-01", Name: "catch-up-reassigned", Typical: 10 * time.Second,
		Requirement:  sweepHolds + "after a reassignment has added replicas",
		Precondition: "the partition had one replica while it was written, and the others then joined the ISR",
		Log:          runsLog + " | replicas are added",
		KnownBugs:    omitted,
		Requires:     reassigns,
		Run:          catchUpAfterReassignment,
	},
	{
		ID: "N-02", Name: "catch-up-restarted", Typical: 30 * time.Second,
		Requirement:  sweepHolds + "after a follower has restarted and caught up",
		Precondition: "a follower did not respond while the log was written, and then rejoined the ISR",
		Log:          "a follower stops | " + runsLog + " | it starts",
		KnownBugs:    omitted,
		Requires:     stopsFollower,
		Run:          catchUpAfterRestart,
	},
	{
		ID: "N-03", Name: "log-dir-move", Typical: 10 * time.Second,
		Requirement:  sweepHolds + "after a move between log directories",
		Precondition: "the leader reported the partition in another log directory",
		Log:          runsLog + " | the leader's replica moves",
		KnownBugs:    omitted,
		Requires:     []harness.Prerequisite{harness.RequiresAdmin, harness.RequiresAPI(kmsg.DescribeLogDirs, 0), harness.RequiresAPI(kmsg.AlterReplicaLogDirs, 0)},
		Run:          moveBetweenLogDirs,
	},
	{
		ID: "N-04", Name: "lost-marker", Typical: time.Minute,
		Requirement:  "a transaction that aborts while a follower is down is aborted there too, even if the other replicas have compacted it away",
		Consequence:  "every consumer of that replica receives aborted records, or stops at the transaction for good",
		Precondition: "while a follower was down, the leader's cleaner removed the abort markers, or kept them for six rounds",
		Log:          "p1 open | p2 open | a follower stops | both abort | p1 commits another | compaction | the follower starts",
		KnownBugs:    "Apache Kafka loses the markers, as Redpanda reported (docs/kafka-faults.md#a-lost-marker)",
		Requires:     stopsFollower,
		Run:          lostMarker,
	},
	{
		ID: "N-05", Name: "truncation", Typical: 15 * time.Second,
		Requirement:  sweepHolds + "after a leader change has truncated a transaction",
		Precondition: "a follower became leader without the batches that the old leader had accepted at acks=1",
		Log:          "aborted | abort | (1,000 plain | open: both truncated) | " + runsLog,
		Requires:     truncates,
		Run:          func(t *harness.T) { truncation(t, false) },
	},
	{
		ID: "N-06", Name: "catch-up-truncated", Typical: 15 * time.Second,
		Requirement:  sweepHolds + "after a replica has caught up and then truncated a part of its copy",
		Precondition: "same as N-05, and a new replica joined the ISR just before the leader change",
		Log:          "as N-05",
		KnownBugs:    "Apache Kafka omits the aborted transactions that reuse the truncated offsets (docs/kafka-faults.md#omitted-transactions)",
		Requires:     truncates,
		Run:          func(t *harness.T) { truncation(t, true) },
	},
	{
		ID: "N-07", Name: "recovery", Typical: 35 * time.Second,
		Requirement:  sweepHolds + "after a killed leader has recovered its log",
		Precondition: "the leader stopped responding with two transactions open, and then rejoined the ISR",
		Log:          "p3 open | new segment | abort p3 | " + runsLog + " | p3 open | p4 open | kill and start | abort p3 | commit p4",
		Requires:     []harness.Prerequisite{harness.RequiresHook},
		Run:          recoveryAfterKill,
	},
	{
		ID: "N-08", Name: "start-from-tiered", Typical: 30 * time.Second,
		Requirement:  sweepHolds + "after new replicas have started from tiered storage",
		Precondition: "replicas joined the ISR while the start of two transactions was only in remote storage",
		Log:          runsLog + " | p3 open | p4 open | new segment | abort p3 | commit p4 | tiering | replicas are added",
		KnownBugs:    "Apache Kafka deletes the producer snapshot that it has downloaded (docs/kafka-faults.md#a-start-from-tiered-storage)",
		Requires:     append([]harness.Prerequisite{harness.RequiresTiering}, reassigns...),
		Run:          startFromTieredStorage,
	},
	{
		ID: "N-09", Name: "share-reassigned", Typical: 15 * time.Second,
		Requirement:  "a share group acquires exactly the committed records after its partition has moved to another broker",
		Consequence:  "share consumers receive aborted records, and cannot tell",
		Precondition: "a broker that had no replica while the log was written served the group",
		Log:          runsLog + " | the partition moves",
		KnownBugs:    omitted,
		Requires:     append([]harness.Prerequisite{harness.RequiresShareGroups}, reassigns...),
		Run:          shareGroupAfterReassignment,
	},
	{
		ID: "N-10", Name: "random-catch-up", Typical: 45 * time.Second,
		Requirement:  sweepHolds + "after a random broker has restarted while transactions went on",
		Precondition: "a replica did not respond while a part of the log was written, and then rejoined the ISR",
		Log:          "three producers take random turns of up to six transactions, and sometimes leave one open",
		KnownBugs:    omitted,
		Requires:     stopsFollower,
		Run:          randomCatchUp,
	},
})

// inFamily adds the settings that all scenarios have in common.
func inFamily(cases []*harness.Case) []*harness.Case {
	for _, c := range cases {
		c.Class = harness.Must
		c.Profile = harness.Replicas
		c.TxnVersions = harness.NewestTV
		c.DedicatedTopics = true
		c.Exclusive = c.NeedsHook()
		c.Limit = 15 * time.Minute
		if c.Consequence == "" {
			c.Consequence = leaks
		}
	}
	return cases
}
