// Package systemtest tests the consumer against real Kafka brokers: failover,
// security, storage, and chaos runs that kill brokers and processes. It holds only tests.
//
// KAFKA_TEST=local or full starts the brokers; see package kafkatest. Without it, the tests that
// also run on kfake do so, and the others are skipped. Name a test that needs brokers
// TestReal..., so that CI runs it with them.
package systemtest
