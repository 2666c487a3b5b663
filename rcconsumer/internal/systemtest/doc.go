// Package systemtest tests the consumer against real Kafka brokers: failover,
// security, storage, and chaos runs that kill brokers and processes. It holds only tests.
//
// KAFKA_TEST=local or full starts the brokers; see package kafkatest. Without brokers, "go test"
// reports "no tests to run", so a test that also runs on kfake belongs in package rcconsumer.
// Name a test that needs brokers TestReal..., so that CI runs it with them.
package systemtest
