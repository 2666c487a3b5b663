// Package rcconsumer is a Kafka consumer for the read_committed isolation level.
// This function prints the committed records of a topic until ctx is cancelled:
//
//	func printOrders(ctx context.Context, brokers ...string) error {
//		consumer, err := rcconsumer.New(kgo.SeedBrokers(brokers...),
//			kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
//		if err != nil {
//			return err
//		}
//		defer consumer.Close() // commits, and leaves the group
//
//		for r, err := range consumer.Records(ctx) {
//			switch {
//			case rcconsumer.NeedsAction(err):
//				return err
//			case err != nil:
//				log.Print(err)
//			default:
//				fmt.Printf("%d %s\n", r.Offset, r.Value)
//			}
//		}
//		return ctx.Err()
//	}
//
// For a service, start with package rcworker, which runs your handler concurrently
// and polls, commits and shuts down for you.
//
// See docs/consumer.md, docs/migrating-from-kgo.md and docs/operations.md in the
// repository for guides.
//
// # Guarantees
//
// The records of a partition are returned once each, in offset order, unless
// SetOffsets or an offset reset moves the position or the partition is removed
// and added again.
//
// At read_committed, the consumer returns every committed record and no aborted
// one. A broker's last stable offset (LSO) and its list of aborted transactions can
// be wrong, so a transactional batch waits for its marker, which has the last word.
// A Fetch that races with Kafka's cleaner can jump over records, so a gap at the
// start of a response is confirmed by a second request.
//
// The list decides only a transaction whose marker is lost, or is more than 32 MiB
// or 5 s of its own download away. A wrong list can then leak aborted records or skip committed ones.
// [RequireMarkers] removes those limits, and [TrustAbortedList] the wait. If the log
// proves that a marker was never written, the consumer looks the outcome up in
// __transaction_state. Without a proof, the partition is held; see [Position.Hold].
//
// In any case, a batch belongs to its producer's next marker in the log. That can be
// the wrong marker if its own is lost, or was never written for a producer that keeps its
// epoch, if the batch arrived after its own, or if the topic is recreated on brokers before
// Kafka 3.1. docs/markers.md has the result of each common fault.
//
// The position advances past a record only if a complete, valid batch ends at or
// after it, or through a seek or an offset reset. A reset is reported.
//
// The consumer detects log truncation (KIP-320). It validates its offset after
// each leader change, and when a start offset has a leader epoch. If returned
// records were truncated, a poll returns a *kgo.ErrDataLoss and consumption
// resumes at the truncation offset. If only buffered records were truncated, the
// consumer drops them and fetches again.
//
// Idle, blocked and failing partitions cause a bounded request rate. A forbidden,
// deleted or leaderless topic, or an unresponsive broker, does not delay other
// records or their commits.
//
// [New] describes the rare cases: offsets outside the log, recreated topics,
// unresponsive brokers and undetected corruption.
//
// # The limits of the wait for a marker
//
// Both limits count from the transaction's first waiting batch. Neither applies within
// its first [ReplicaFetchBytes], while there is more to read below the LSO. A transaction
// that a list names as aborted waits too, because it may have committed without a marker.
//
// A broker whose ApiVersions response lacks WriteTxnMarkers, such as Redpanda or WarpStream, may hide or remove
// markers. There the wait ends after [ReplicaFetchBytes], by default 1 MiB, or at the LSO.
//
// No time counts during a pause or an outage, while the partition waits for room, or for a
// second read to an end that it has seen. A slow response counts for at most 2 s per MiB,
// and other consumers on the same link do not slow the clock. The time carries over to the
// partition's next assignment in the same consumer, and starts over under a new leader epoch.
//
// A marker that was never written shows by the producer's next data, which has another epoch.
// That must come within the limits, and without an offset gap before it. The lookup of the
// outcome has its own connections, and a process makes it once for each transaction. It also
// reads the partition again up to the producer's next marker, for at most 128 MiB.
//
// # A restored topic
//
// A topic that was restored from another cluster's files can have the ID and epoch of a local producer, whose history
// would give a wrong outcome. So a local transaction counts as a proof only if it ended no more than an hour before the
// records' timestamp, and no more than 5 s after the producer's next marker in the topic. One that happens to end in that
// span gives a wrong outcome, and records with old timestamps widen the span. For such a topic, state the outcome in
// RCCONSUMER_OUTCOMES. For records that are dated in the future, the time of that next marker replaces their timestamp.
// Until it is written, they have no proof.
//
// # Rare faults of a broker
//
//   - A corrupt batch precedes the marker of an omitted transaction: its records leak, except with [RequireMarkers].
//   - A list stays wrong, and compaction has removed offsets between the records and their
//     marker: the list decides, with a warning. With RequireMarkers, the partition is held.
//   - The LSO passes an open transaction: after the wait, its records are returned, although
//     they may abort. With RequireMarkers, they wait.
//   - A marker is lost, and no later marker of its producer is left: the partition is
//     blocked, as by an open transaction.
//   - A batch arrives after its abort marker, as brokers before Kafka 3.6 allow: if the
//     producer's next data has another epoch, that looks like a marker that was never written.
//     Otherwise its next marker decides. With RequireMarkers, compaction can then cause a hold.
//
// # Differences from kgo
//
// The consumer sends Fetch requests over the connections of a kgo.Client and drops
// aborted batches by their headers, without decompressing or decoding them.
//
// [New] takes kgo's options, and polls return kgo's types. The main differences
// from kgo.Client are:
//
//   - The isolation level defaults to read_committed.
//   - A partition's position advances past transaction markers, aborted
//     records and compacted offsets ([Consumer.Position], [ReturnOnProgress]).
//   - The LSO and the high watermark stay current for idle and paused
//     partitions ([StableOffsetInterval], [Consumer.Lag]). An application can
//     thus detect that an open transaction blocks it.
//   - If the markers in the log contradict the aborted transactions in a
//     Fetch response, the consumer follows the markers and reports an [Anomaly].
//
// # Groups
//
// With kgo.ConsumerGroup, the consumer joins a classic or KIP-848 group. The
// commit and mark methods match those of kgo.Client. Commits advance past the
// markers and aborted data after the last record, so that group lag reaches zero
// ([CommitThroughMarkers]), but never past a record that was not returned. The
// committed offset decreases only after SetOffsets, an offset reset or a
// truncation, or if the application commits an explicit offset. Offsets of
// partitions that the member no longer owns are not sent.
//
// Set group callbacks with this package's options, such as
// [OnPartitionsRevoked]. New rejects their kgo equivalents.
//
// # Concurrency
//
// All methods are safe for concurrent use. Concurrent polls return different
// records, so partition order holds only within a poll and across sequential
// polls. Hooks may be called concurrently, with no lock held.
//
// # Cancellation
//
// Cancelling a poll's context ends only that poll and loses no records. Close
// leaves the group, which waits for the coordinator. It then cancels all
// requests in flight and waits for the consumer's goroutines.
package rcconsumer
