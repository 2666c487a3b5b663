// Package recorder has only tests. They record the cases of package clientcase on Apache Kafka, and
// check the embedded recordings against the checker's model, which that package cannot import.
package recorder
