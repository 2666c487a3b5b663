package demo

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// txnProducer replaces its client after a failure. Users may fence it with rcc txn terminate,
// or suspend the process until its transaction times out, and the demo must go on.
type txnProducer struct {
	id     string
	opts   []kgo.Opt
	client *kgo.Client // nil before the first transaction, and after a failure
}

// begin writes records in a new transaction, and leaves it open.
func (p *txnProducer) begin(ctx context.Context, records ...*kgo.Record) error {
	if p.client == nil {
		client, err := kgo.NewClient(append(slices.Clone(p.opts), kgo.TransactionalID(p.id), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
		if err != nil {
			return err
		}
		p.client = client
	}
	if err := p.client.BeginTransaction(); err != nil {
		return p.closeOnError(err)
	}
	return p.closeOnError(p.client.ProduceSync(ctx, records...).FirstErr())
}

// end ends the open transaction. It does nothing if begin has failed.
func (p *txnProducer) end(ctx context.Context, outcome kgo.TransactionEndTry) error {
	if p.client == nil {
		return nil
	}
	return p.closeOnError(p.client.EndTransaction(ctx, outcome))
}

func (p *txnProducer) closeOnError(err error) error {
	if err == nil {
		return nil
	}
	p.close()
	return fmt.Errorf("transaction of %s: %w", p.id, err)
}

func (p *txnProducer) close() {
	if p.client != nil {
		p.client.Close()
		p.client = nil
	}
}
