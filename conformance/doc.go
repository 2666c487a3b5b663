// Package conformance checks whether a Kafka cluster implements read_committed
// correctly.
//
// [Run] runs a set of scenarios and returns a [Report]. Each [Scenario] uses raw
// protocol requests to set up one situation, such as an open transaction, an
// abort marker megabytes after its data, or a fenced producer that keeps
// writing. It then asserts on the cluster's responses.
//
// Expected results come from the writes of the scenario's producers and from a
// full read_uncommitted read of the partition, whose markers give the outcome of
// each transaction. The checker shares no filter with this module's consumer. To
// test a consumer, implement [Client].
//
// Types such as [Result] and [Finding] are aliases, because the scenarios in the internal
// packages fill them in. To list every field of one, run for example:
//
//	go doc example.com/readcommitted/conformance/internal/harness Finding
//
// # Invariants
//
// Every Fetch response in every scenario is also checked against these
// invariants:
//
//   - U1: log start offset <= last stable offset (LSO) <= high watermark.
//   - U2: no batch is returned at or above the end offset of the isolation
//     level.
//   - U2b: an open transaction holds back the LSO and all later records.
//   - U3: every aborted batch returned is covered by abortedTransactions.
//   - U4: every listed transaction was aborted at or after the fetch offset.
//   - U5: abortedTransactions has no duplicates and is ordered per producer.
//   - U6: read_uncommitted responses list no aborted transactions.
//   - U7: batches are well formed and in offset order.
//   - U8: control batches follow KIP-98.
//   - U9: a marker's producer epoch is at least that of its transaction.
//   - U10: the log start offset, LSO and high watermark never decrease.
//   - U11: records below the high watermark never change.
//   - U12: ListOffsets and Fetch report the same end offsets.
//   - U13: the Java consumer's filter returns exactly the committed records.
//
// # Outcomes
//
// A scenario passes only if it confirms that the situation under test occurred
// (see [Scenario.Witness]). Otherwise, or if the cluster does not respond, the
// result is [Inconclusive]. A scenario that the cluster does not support or the
// configuration does not allow is skipped with a reason. Support is determined
// by probing features, never by vendor name.
//
// # Effects on the cluster
//
// A run modifies only topics, groups and transactional IDs whose names start
// with [Config.Prefix]. Afterwards it ends its open transactions and deletes its
// groups and topics, unless [Config.Keep] is set. The brokers expire the
// transactional IDs.
//
// Brokers are stopped, killed or paused only through [Config.Hook], one at a
// time. Each broker is restored when the scenario ends, regardless of the
// outcome.
package conformance
