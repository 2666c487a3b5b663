// Package txnv2 contains scenario family V, which checks
// transaction version 2 (KIP-890).
package txnv2

import (
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
)

// Cases lists the scenarios of family V. They cover both parts of KIP-890:
// partition verification and transaction version 2.
var Cases = slices.Concat(lateWriteCases, tv2Cases, epochCases, mixedVersionCases)

var lateWriteCases = []*harness.Case{
	{
		ID: "V-01", Name: "unregistered-write", Class: harness.Should, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a transactional write to a partition that was not added to the transaction is rejected",
		Consequence:  "the transaction is unknown to the coordinator, never times out, and blocks read_committed consumers indefinitely",
		Precondition: "the write was accepted once the partition was added to the transaction",
		Log:          "rejected: before AddPartitionsToTxn | 0 committed | rejected: in another partition | 1 commit",
		KnownBugs:    "Apache Kafka before 3.6, and later versions with transaction.partition.verification.enable=false",
		TxnVersions:  harness.OnlyTV1, Run: unregisteredWrites,
	},
	{
		ID: "V-02", Name: "late-produce-after-end", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, Limit: 3 * time.Minute,
		Requirement:  "a batch that arrives after its transaction has ended is rejected, or aborted by the transaction timeout",
		Consequence:  "a batch delayed in the network starts a hanging transaction",
		Precondition: "the transaction's marker was in the log before the batch arrived, and the producer's next transaction was accepted",
		Log:          "0 committed | 1 commit | rejected: the late batch | 2 committed | 3 commit",
		KnownBugs:    "KAFKA-14402 (hanging transactions, KIP-890): Apache Kafka before 3.6",
		Run:          lateProduce,
	},
	{
		ID: "V-03", Name: "delayed-end", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second,
		Requirement:  "a delayed EndTxn does not end a later transaction; before transactions v2, brokers cannot detect this, so the outcome is only recorded",
		Consequence:  "part of a transaction is committed even though the producer's abort is acknowledged",
		Precondition: "the later transaction was blocking the LSO when the previous EndTxn was resent",
		Log:          "0 committed | 1 commit | 2 aborted | the commit of 0 again | 3 abort; in another partition: 0 aborted | 1 abort",
		KnownBugs:    "KAFKA-17754, found by Jepsen in Apache Kafka and Bufstream; also kfake; in each case without transactions v2",
		Run:          delayedEnd,
	},
}

var tv2Cases = []*harness.Case{
	{
		ID: "V-04", Name: "epoch-bump", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, MarkersOptional: true,
		Requirement:  "each EndTxn returns a new epoch or producer ID that is valid for the next transaction",
		Consequence:  "requests from a completed transaction are indistinguishable from those of the next one",
		Precondition: "the log contains five transactions, each with its marker",
		Log:          "0 committed | 1 commit | 2 aborted | 3 abort | and so on, five in all",
		KnownBugs:    "KAFKA-19367, where the epoch was bumped twice",
		TxnVersions:  harness.OnlyTV2, Run: epochBump,
	},
	{
		ID: "V-05", Name: "implicit-add", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, MarkersOptional: true,
		Requirement:  "Produce implicitly adds the partition to the transaction, so the transaction blocks that partition's LSO and writes a marker to it",
		Consequence:  "records are visible before they are committed, or consumers are blocked indefinitely",
		Precondition: "each participating partition contains data from both transactions",
		Log:          "in 4 of 5 partitions: 0 aborted | 1 abort | 2 committed | 3 commit",
		TxnVersions:  harness.OnlyTV2, Run: implicitAdd,
	},
	{
		ID: "V-06", Name: "empty-end", Class: harness.Should, Profile: harness.Standard, Typical: 2 * time.Second, MarkersOptional: true,
		Requirement:  "aborting an empty transaction succeeds, committing one may be rejected, and the producer can continue in either case",
		Consequence:  "a producer fences itself and must be recreated",
		Precondition: "the cluster responded to each empty EndTxn, and the log contains the transactions between them",
		Log:          "empty EndTxn | 0 committed | 1 commit | empty EndTxn | 2 aborted | 3 abort | empty EndTxn | 4 committed | 5 commit",
		KnownBugs:    "KAFKA-18464, where aborting an empty transaction fenced the producer",
		TxnVersions:  harness.OnlyTV2, Run: emptyEnds,
	},
}

var mixedVersionCases = []*harness.Case{
	{
		ID: "V-08", Name: "mixed-clients", Class: harness.Must, Profile: harness.Standard, Typical: 3 * time.Second, Limit: 2 * time.Minute, MarkersOptional: true,
		Requirement:  "transactions v1 and v2 producers that share a transactional ID fence each other, and their transactions stay atomic",
		Consequence:  "during an application upgrade, the old instance writes into the new instance's transactions",
		Precondition: "each partition contains the three transactions of each round",
		Log:          "two partitions, in each round: 0 committed | 1 commit | 2 left open | 3 abort by fencing | 4 aborted | 5 abort",
		TxnVersions:  harness.OnlyTV2, Run: mixedClients,
	},
	{
		ID: "V-09", Name: "endtxn-v4-twice", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a transactions v1 producer can run consecutive transactions with its initial epoch",
		Consequence:  "every producer that does not use transactions v2 is fenced after its first transaction",
		Harm:         harness.HarmStall,
		Precondition: "the first transaction's marker was in the log before the second began",
		Log:          "0 committed | 1 commit | 2 committed | 3 commit | 4 aborted | 5 abort | 6 committed | 7 commit",
		KnownBugs:    "Krabka, which fences after the first EndTxn v4",
		TxnVersions:  harness.OnlyTV1, Run: sameEpoch,
	},
}
