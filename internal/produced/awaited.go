// Package produced tells a worker which records in its client are its own, and when its outputs have left kgo's buffer.
// kgo's Flush cannot tell the latter: it waits for an empty buffer, which busy handlers never leave.
package produced

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
)

// Awaited is the context of a record whose result the worker or its caller waits for. A worker refuses all other records.
type Awaited struct{ context.Context }

// Admit reports whether r is awaited. It is for the first produce hook, and takes the mark off: a later hook, or the program,
// may produce another record with r's context.
func Admit(r *kgo.Record) bool {
	mark, ok := r.Context.(*Awaited)
	if ok {
		r.Context = mark.Context
	}
	return ok
}

// Option makes a consumer produce through a Client. It does nothing in another client.
type Option struct{ kgo.Opt }

// Client lets a hook tell ProduceSync from Produce.
type Client struct{ *kgo.Client }

// ProduceSync is kgo's, with awaited records.
func (c Client) ProduceSync(ctx context.Context, records ...*kgo.Record) kgo.ProduceResults {
	for _, r := range records {
		if r.Context != nil { // a hook sees ctx only in a record without a context
			r.Context = &Awaited{r.Context}
		}
	}
	return c.Client.ProduceSync(&Awaited{cmp.Or(ctx, context.Background())}, records...)
}

// Produce is kgo's. The hooks get the values of ctx too, which name the worker whose input the record belongs to.
func (c Client) Produce(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) {
	showValues(ctx, r)
	c.Client.Produce(ctx, r, promise)
}

// TryProduce is like [Client.Produce].
func (c Client) TryProduce(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) {
	showValues(ctx, r)
	c.Client.TryProduce(ctx, r, promise)
}

func showValues(ctx context.Context, r *kgo.Record) {
	if r.Context != nil {
		r.Context = contexts.WithValuesOf(r.Context, ctx)
	}
}
