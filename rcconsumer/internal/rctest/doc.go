// Package rctest is the test kit of package rcconsumer.
//
// Start with [WithEnv]. It runs a test on virtual time with an [Env], a kfake cluster
// that has [Topic]. Write records with [Env.Produce] and [Env.BeginTxn], create a
// consumer with [Env.Consumer], and check what it returns with [ReadOffsets],
// [RequireEmptyPoll] and [PollError]. docs/development.md has a whole test, and
// "go doc rctest.Env" lists what a cluster can do.
//
// # By task
//
//   - Assign and seek: [StartAt], [StartFrom], [FirstPartitions], [Seek], [Position].
//   - Wait: [Env.Sleep], [Eventually], [WaitForPosition].
//   - Forge a log or a Fetch response: [Env.Stub], [Env.StubFunc], [Env.StubReplica], [Env.Update].
//   - Rebuild responses or make single ones wrong: [Rebuilding], [Racing].
//   - Forge leaders, truncation and read replicas: [Env.StubLeaders],
//     [Env.StubEpochEnds], [StubPreferredReplica].
//   - See what the brokers received: [Env.FetchCount], [Env.FetchesOf].
//   - Slow down, break or measure the network: [testnet.Link], from [Env.NewLink].
//   - Run a group: [InGroup], [Env.Join], [ForEachBalancer], [CallbackLog],
//     [Env.Committed].
//   - Run a transact session: [WithETL].
//   - Compare with kgo: [ForBothClients], [RequireSameAsKgo].
//   - Watch health, hooks and logs: [HealthConsumer], [ErrorHook], [ResetHook],
//     [CountingHook], [WarningLog].
//   - Use a kafkatest cluster, real or fake: [NewConsumer], [Collector], [NewETL].
//
// A helper that takes no partition uses partition 0 of [Topic], and "the test group"
// is the group "g". A helper that only one package of tests needs belongs there.
package rctest
