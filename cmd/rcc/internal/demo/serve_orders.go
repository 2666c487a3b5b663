package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The schedule of rcc demo --serve, which servingText describes.
const (
	tickInterval = 250 * time.Millisecond
	// initialTicks run without a pause, so that the suggested commands find records.
	initialTicks = 20
	abortEvery   = 5

	cycleTicks = int64(time.Minute / tickInterval)
	openTick   = initialTicks + int64(15*time.Second/tickInterval)
	endTick    = openTick + int64(15*time.Second/tickInterval)
)

const (
	ordersPerTxn = 2
	accounts     = 9
)

// orderWriter writes the transactions of rcc demo --serve. checkout ends one at each tick. loader
// holds one open in partition 0 for a part of each cycle, and commits and aborts in turn.
type orderWriter struct {
	checkout, loader txnProducer
	ticks            int64
	lastID           int64
}

func newOrderWriter(opts []kgo.Opt) *orderWriter {
	return &orderWriter{checkout: txnProducer{id: "checkout", opts: opts}, loader: txnProducer{id: "loader", opts: opts}}
}

// tick runs the next step of the schedule. It may be called again after an error.
func (w *orderWriter) tick(ctx context.Context) error {
	w.ticks++
	return errors.Join(w.tickCheckout(ctx), w.tickLoader(ctx))
}

func (w *orderWriter) tickCheckout(ctx context.Context) error {
	outcome := kgo.TransactionEndTry(w.ticks%abortEvery != 0)
	var orders []*kgo.Record
	for range ordersPerTxn {
		orders = append(orders, w.nextOrder(int32(w.lastID%accounts), outcome))
	}
	if err := w.checkout.begin(ctx, orders...); err != nil {
		return err
	}
	return w.checkout.end(ctx, outcome)
}

func (w *orderWriter) tickLoader(ctx context.Context) error {
	outcome := kgo.TransactionEndTry(w.ticks/cycleTicks%2 == 0)
	switch w.ticks % cycleTicks {
	case openTick:
		return w.loader.begin(ctx, w.nextOrder(0, outcome))
	case endTick:
		return w.loader.end(ctx, outcome)
	}
	return nil
}

// nextOrder returns an order with a new ID. Its value says if its transaction will abort.
func (w *orderWriter) nextOrder(account int32, outcome kgo.TransactionEndTry) *kgo.Record {
	w.lastID++
	key := fmt.Sprintf("acct-%d", account)
	cents := 50 * (1 + w.lastID*37%199) // varied, but the same in each run
	mark := ""
	if outcome == kgo.TryAbort {
		mark = `,"aborted":true`
	}
	return &kgo.Record{
		Topic: ordersTopic, Partition: account % servedPartitions, Key: []byte(key),
		Value: fmt.Appendf(nil, `{"id":%d,"account":%q,"cents":%d%s}`, w.lastID, key, cents, mark),
	}
}

func (w *orderWriter) close() {
	w.checkout.close()
	w.loader.close()
}
