// Package produced tells a worker when the records that were produced through its client have left kgo's buffer.
// kgo's Flush cannot tell: it waits for an empty buffer, which busy producers never leave.
package produced

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Option gives a consumer a watcher. It does nothing in another client.
type Option struct {
	kgo.Opt
	Watcher Watcher
}

// Watcher sees the records that are produced through a consumer. It is also the last hook of the consumer's kgo client.
type Watcher interface {
	// Async precedes Produce and TryProduce, and returns the context and the promise for that call.
	Async(context.Context, *kgo.Record, func(*kgo.Record, error)) (context.Context, func(*kgo.Record, error))
	// Sync precedes ProduceSync.
	Sync(context.Context, []*kgo.Record)
}
