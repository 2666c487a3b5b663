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
// The consumer sends Fetch requests over the connections of a kgo.Client and drops
// aborted batches by their headers, without decompressing or decoding them.
//
// [New] takes kgo's options, and polls return kgo's types. The main differences
// from kgo.Client are:
//
//   - The isolation level defaults to read_committed.
//   - A partition's position advances past transaction markers, aborted
//     records and compacted offsets ([Consumer.Position], [ReturnOnProgress]).
//   - The last stable offset (LSO) and high watermark stay current for idle
//     and paused partitions ([StableOffsetInterval], [Consumer.Lag]). An
//     application can thus detect that an open transaction blocks it, and wait
//     with [Consumer.WaitStable].
//   - If the markers in the log contradict the aborted transactions in a
//     Fetch response, the consumer follows the markers and reports an [Anomaly].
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
// At read_committed, an aborted record is never returned if the broker lists its
// transaction as aborted, or if the abort marker follows in the same response
// with no offset gap in between. Apache Kafka omits some transactions after a
// replica has caught up. If a response ends below the LSO and inside a transaction
// that may be one of them, the consumer reads on to its marker before it returns
// those records, for at most [ReplicaFetchBytes]. Set that option if the brokers'
// replica.fetch.max.bytes is raised. This does not cover a replica that was truncated
// just after it had caught up, or that started from tiered storage. [RequireMarkers] does,
// because it trusts no list.
//
// A committed record is never skipped. The position advances past an offset only
// if a complete, valid batch ends at or after it, or through an offset reset,
// which is reported.
//
// Both guarantees need the replica's log to have the transaction's marker. On a
// compacted topic, an Apache Kafka replica that is away for longer than
// delete.retention.ms can lose one, and the producer's next marker decides instead.
// Every client, this one too, can then return aborted records or drop committed
// ones, and no [Anomaly] is reported. With RequireMarkers, the partition stops instead if
// the log shows the loss. See docs/kafka-faults.md#a-lost-marker.
//
// The consumer detects log truncation (KIP-320). It validates its offset after
// each leader change, and when a start offset has a leader epoch. If returned
// records were truncated, a poll returns a *kgo.ErrDataLoss and consumption
// resumes at the truncation offset. If only buffered records were truncated, the
// consumer drops them and fetches again.
//
// Idle, blocked and failing partitions cause a bounded request rate. A forbidden,
// deleted or leaderless topic, or an unresponsive broker, does not delay other
// records or their commits. An unresponsive broker can delay a join, the first commit
// after it, and a Fetch under kgo.MaxConcurrentFetches. The first join can take longer
// than with kgo; docs/performance.md lists where kgo is better.
//
// The batch CRC does not cover the base offset or the leader epoch, so corruption
// there goes undetected. Message formats v0 and v1 are decoded by kgo.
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
// # Start offsets and resets
//
// At read_committed, the end of a partition is its LSO, also for AtEnd and for
// resets. An offset between the LSO and the high watermark is in range, and the
// consumer waits there. If a broker reports an offset within the log's bounds as
// out of range, the consumer retries it.
//
// An exact kgo.ConsumeStartOffset outside the log moves to the nearest bound. An
// offset from kgo.ConsumePartitions, a commit or a seek follows the reset policy,
// by default to the log start. A reset to the log start is committed once all
// earlier records are. After a backward reset with marks or manual commits, nothing
// is committed until the next record is marked or committed.
//
// # Recreated topics
//
// A consumer that has read the old topic restarts at kgo.ConsumeResetOffset, unless
// its group has a commit in the new one. kgo.ConsumeStartOffset applies to
// partitions that are added later, and to a member that never saw the old topic or
// has purged it. A regex group watches for the return of a deleted topic for one
// minute, and later discovers it within kgo.MetadataMaxAge.
//
// Older brokers do not check topic IDs in each request, so the consumer checks them
// separately: within [StableOffsetInterval], or within 30 s of a slow Metadata
// response. With those brokers:
//
//   - Until the check, polls can return records of the new topic. They are returned
//     again once the consumer moves to that topic.
//   - A commit leaves out a topic that cannot be checked, and its partitions get
//     the error.
//   - A topic that is recreated between the check and the commit still gets the old
//     offset. The member that sent it ignores that offset, but other members would
//     start there.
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
