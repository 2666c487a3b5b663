package clientcase

import "strings"

// A script is a list of steps:
//
//	n, n3     a batch of 1 or 3 records outside any transaction
//	a, b2     a transactional batch of producer a or b
//	a+ a- a!  a commit; an abort; an abort by InitProducerId, which raises the marker's epoch
//	a.        AddPartitionsToTxn without a batch
//	/         the end of the first phase: the program starts here, and the rest follows once it waits
//	roll      from here on, each batch starts a segment
//	tier      a wait until the first segment is read from tiered storage
//	move      a reassignment to another broker, which copies the log in appends of up to 1 MiB
//	clean:X   compaction, until the log has holes, an abort marker whose data is gone, an empty
//	          batch, or an empty marker
//
// A batch goes to partition 0, or with "@1" to partition 1. It takes one option: ":gzip", ":zero"
// (the key is the int32 0), ":big" (a header of 300 KB), ":wide" (values of 32 KB), ":k=xy" (a key
// per record), ":commit" and ":abort" (the key and value of that marker) or ":decoy" (see [Decoy]).
//
// Producers use transaction version 1, which keeps the epoch. Each partition ends with a committed
// record, unless the case is about its tail.
var cases = []*Case{
	{
		ID: "K-01", Name: "plain", Script: "n2:decoy n n", Focus: Control,
		Requirement: "records outside any transaction are delivered; without this, there is no verdict",
	},
	{
		ID: "K-02", Name: "markers", Script: "n a2 a+ n", Focus: Markers,
		Requirement: "a commit marker between two records is not delivered",
		Known:       "kafka-go #659, kafka-python #1853, @platformatic/kafka #137",
	},
	{
		ID: "K-03", Name: "abort", Script: "n a2 a- n", Focus: Markers,
		Requirement: "aborted records with null keys are dropped, and so is their marker",
		Known:       "kafka-go #1332, KafkaJS #312",
	},
	{
		ID: "K-04", Name: "gzip", Script: "a3:gzip b3:gzip a- b+ n",
		Requirement: "a compressed batch is dropped if it is aborted, and delivered if it is committed",
		Known:       "librdkafka #3020",
	},
	{
		ID: "K-05", Name: "sandwich", Script: "a a+ a a- a a+ n",
		Requirement: "one producer's committed transactions are delivered before and after its aborted one",
		Known:       "brod #659",
	},
	{
		ID: "K-06", Name: "two-aborts", Script: "a a- a a+ a a- a a+ n",
		Requirement: "two aborted transactions of one producer in one response are both dropped",
	},
	{
		ID: "K-07", Name: "nested", Script: "a b c b- c+ a a- n",
		Requirement: "overlapping aborted transactions are dropped, although Kafka lists them in the order of their markers",
	},
	{
		ID: "K-08", Name: "tiered", Script: strings.Repeat("a a- a a+ ", 6) + "roll n tier n",
		Requirement: "one producer's aborted transactions are dropped, although tiered storage lists them unsorted",
		Known:       "franz-go #1348",
	},
	{
		ID: "K-09", Name: "fenced", Script: "n a2 a! a a+ n",
		Requirement: "an abort marker ends its transaction even if it has a higher epoch, as it always does with transaction version 2",
	},
	{
		ID: "K-10", Name: "empty-abort", Script: "b. b- a. a- a a+ a a- a a+ n",
		Requirement: "the abort marker of a transaction without records, which Kafka does not list, has no effect",
		Known:       "librdkafka #3369, aiokafka #781, @platformatic/kafka #391",
	},
	{
		ID: "K-11", Name: "zero-key", Script: "n a a:zero a a- n",
		Requirement: "a record whose key looks like that of an abort marker does not end its transaction",
		Known:       "KAFKA-14055, in the broker",
	},
	{
		ID: "K-12", Name: "in-batch", Script: "a3 a+ n", Start: 1,
		Requirement: "a start inside a batch delivers the batch from that offset on",
		Known:       "ruby-kafka #635",
	},
	{
		ID: "K-13", Name: "in-abort", Script: "a b b2 a a- b- a a+ n", Start: 3,
		Requirement: "a start inside two aborted transactions drops the rest of both",
	},
	{
		ID: "K-14", Name: "at-marker", Script: "a a- a a+ b b- n", Start: 1,
		Requirement: "a start at an abort marker delivers the producer's next transaction",
		Known:       "KafkaJS #403",
	},
	{
		ID: "K-15", Name: "split", Script: "n a2 a2 b a- b+ a a+ n", Split: true,
		Requirement: "the position passes a response that has only aborted records, or only a marker",
		Known:       "KafkaJS #619 and #1257",
	},
	{
		ID: "K-16", Name: "cut", Script: "n" + strings.Repeat(" a:big", 7) + " a-" + strings.Repeat(" n:big", 4) + " n",
		Requirement: "a response that ends inside a batch is read up to that batch, and the batch is fetched again",
		Known:       "librdkafka #2993, kafka-go #621",
	},
	{
		ID: "K-17", Name: "open", Script: "n a b n / a+ b- n",
		Requirement: "the consumer waits at the last stable offset (LSO), and continues there when the transactions end",
		Known:       "brod #326",
	},
	{
		ID: "K-18", Name: "latest", Script: "n a / a a+ n", Focus: Latest,
		Requirement: "a start at the end is a start at the LSO, so that an open transaction is delivered whole",
		Known:       "librdkafka #3423",
	},
	{
		ID: "K-19", Name: "tail", Script: "a a+ b2 b-", Focus: FinalCommit,
		Requirement: "aborted records at the end of the log are dropped, and the group's commit should pass them and the markers",
		Known:       "librdkafka #2539 and #3917",
	},
	{
		ID: "K-20", Name: "holes", Script: "n:k=x a3:k=yxz a+ n2:k=xz clean:holes n", Split: true,
		Requirement: "the position passes compacted offsets, and a batch that has lost its last record",
		Known:       "KAFKA-5443, kafka-python #1571, KafkaJS #562",
	},
	{
		ID: "K-21", Name: "data-gone", Script: "n a2 a- a a+ clean:gone n",
		Requirement: "an aborted transaction whose records compaction has removed still ends at its marker",
		Known:       "brod #329",
	},
	{
		ID: "K-22", Name: "emptied", Script: "n a2 b2 a- b- n clean:empty n",
		Requirement: "batches that compaction has emptied are skipped",
		Known:       "kafka-go #874 and #1393",
	},
	{
		ID: "K-23", Name: "emptied-split", Script: "n n a2 b2 a- b- n clean:empty n", Split: true,
		Requirement: "the position passes a response that has only an empty batch",
		Known:       "kafka-go #1416, Sarama #2053",
	},
	{
		ID: "K-24", Name: "empty-marker", Script: "n a2 a! n clean:marker n",
		Requirement: "a control batch that compaction has emptied is skipped",
		Known:       "KAFKA-7467",
	},
	{
		ID: "K-25", Name: "partitions", Script: "a a@1 a- a@1 a@2 a+ a@2 a a- n n@1 n@2",
		Requirement: "each partition is filtered by its own aborted transactions, although a producer spans them",
	},
	{
		ID: "K-26", Name: "commit-ahead", Script: "n a2 a+ b n / b+ n", Focus: OpenCommit,
		Requirement: "no commit passes the records that an open transaction holds back",
	},
	{
		ID: "K-27", Name: "slow-handler", Script: "a24:wide a+ n", Focus: SlowHandler,
		Requirement: "while the handler is blocked, no commit should pass the records that it has yet to get",
		Known:       "librdkafka #3400",
	},
	{
		// The second append starts at offset 3, so the index entry of the abort at 5 gets the LSO 10.
		// That hides the transaction at 6, in which a response ends at almost any fetch size up to 1 MiB.
		ID: "K-28", Name: "omitted", Script: "n2:big n:big n:big a a- a a:big a:big a- b b+ n move", Start: 2, Focus: Omission,
		Requirement: "an aborted transaction should be dropped, although a replica that has caught up omits it from the response's list",
		Known:       "Apache Kafka since 3.9.1, in the broker; see docs/kafka-faults.md#omitted-transactions",
	},
}

// MarkerProbe returns a log that is no case. It has ordinary records with the key and value of a marker,
// at [LookAlikes], so every client delivers them. They show how a program would print a marker.
func MarkerProbe() *Case { return &Case{Name: "marker-probe", Script: "n2 n n:commit n n:abort n"} }

// LookAlikes returns the offsets of those records.
func LookAlikes() []int64 { return []int64{3, 5} }

// Decoy is in no log. Its token is the producer ID in the first batch header of the [Control], so a
// program prints it only if it prints the bytes of a response.
var Decoy = Record{Offset: 99}
