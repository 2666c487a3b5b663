// Package switching measures what docs/switching.md says about other Go clients. Its tests
// need a real broker, and cgo for confluent-kafka-go:
//
//	KAFKA_TEST=local go -C bench test -tags confluent -v ./switching
package switching
