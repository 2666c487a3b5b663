package fill

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/dataset"
)

// liveTick groups the writes, so that their requests do not load the broker more than a consumer does.
const liveTick = 5 * time.Millisecond

// Live writes records like those of [Keyed] to an existing topic, without transactions, and at a rate
// per second. Each value starts with the time of its write, which [WrittenAt] returns.
func (w *Writer) Live(ctx context.Context, topic string, keys, records, rate int) error {
	producer, err := kgo.NewClient(slices.Concat(w.client.Opts(), []kgo.Opt{kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0)})...)
	if err != nil {
		return err
	}
	defer producer.Close()

	random := rand.New(rand.NewPCG(1, 2))
	written := kgo.AbortingFirstErrPromise(producer)
	start := time.Now()
	for i := 0; i < records && ctx.Err() == nil; i++ {
		due := time.Duration(i) * time.Second / time.Duration(rate)
		time.Sleep(time.Until(start.Add(due.Truncate(liveTick))))
		value := dataset.Value(random, 100)
		binary.LittleEndian.PutUint64(value, uint64(time.Now().UnixNano()))
		producer.Produce(ctx, kgo.KeySliceRecord(fmt.Appendf(nil, "key-%d", random.IntN(keys)), value), written.Promise())
	}
	if err := written.Err(); err != nil {
		return err
	}
	return ctx.Err()
}

// WrittenAt returns the time at which [Writer.Live] wrote a value.
func WrittenAt(value []byte) time.Time {
	return time.Unix(0, int64(binary.LittleEndian.Uint64(value)))
}
