// Package rckgo is a drop-in replacement for franz-go's kgo package that
// consumes with [rcconsumer.Consumer]. Its default isolation level is
// read_committed, whereas kgo's is read_uncommitted.
//
// To migrate a program, replace
//
//	import "github.com/twmb/franz-go/pkg/kgo"
//
// with
//
//	import kgo "example.com/readcommitted/rckgo"
//
// The package declares every exported name of kgo. Its types are aliases, so
// existing records, fetches, options, hooks, balancers and plugins remain
// compatible, and kgo and rcconsumer options can be mixed. The constructor, the
// group callbacks and two hooks use [Client] in place of [kgo.Client].
//
// # Differences from kgo
//
//   - [FetchIsolationLevel] defaults to read_committed, and [FetchMaxWait]
//     defaults to 500 ms.
//   - Committed offsets advance past transaction markers and aborted
//     records, so a group's lag reaches zero. See
//     [rcconsumer.CommitThroughMarkers].
//   - [NewClient] rejects unsupported options, notably share groups. The
//     error names the option and an alternative.
//   - Functions that take a *kgo.Client, such as kadm.NewClient, need the
//     result of [rcconsumer.Consumer.Kgo].
//   - Third-party hooks work unchanged. Hooks that take a *kgo.Client
//     receive the underlying kgo client.
//   - [GroupTransactSession] uses kgo's consumer. Replace it with
//     [TransactSession], and its constructor with [NewTransactSession].
//
// A client with no topics, partitions or group does not start the consumer, and
// adds no goroutines or requests to kgo's.
//
// See docs/migrating-from-kgo.md in the repository for the full migration guide.
package rckgo

//go:generate go run ./internal/generate -o generated.go
