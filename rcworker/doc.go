// Package rcworker runs a handler on the records of a consumer group: concurrently, in order by key,
// and at least once.
//
//	w, err := rcworker.New(rcworker.Config{Handle: bill, Concurrency: 64},
//		kgo.SeedBrokers("localhost:9092"), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
//	if err != nil {
//		return err
//	}
//	return w.Run(ctx) // nil after a clean stop
//
// It reads at read_committed, through an [rcconsumer.Consumer]. The guarantees of package
// [rcconsumer] apply, and so do their limits.
//
//   - A commit never passes an unfinished record, or one whose output from [Produce] is still buffered.
//   - At a rebalance or a stop, each partition is finished up to its last started record and committed,
//     so the next owner repeats nothing. See [Config.DrainTimeout].
//   - A crash, a lost partition or a failure repeats the records since the last commit.
//
// With [Config.IsolateKeys], one failing key holds up no other, until a limit is reached. With [Config.Transform],
// it writes each record's outputs to Kafka exactly once. [Replay] runs the handler on its dead letters.
//
// docs/worker.md and docs/exactly-once.md are the guides.
package rcworker
