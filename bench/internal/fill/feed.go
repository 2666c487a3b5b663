package fill

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/job"
)

// Feed is the input of one tailing run.
type Feed struct {
	Topic  *Topic
	Offset int64        // of the last existing record in each partition
	Sum    checksum.Sum // of those records and the ones that Send writes

	shape    dataset.Shape
	interval time.Duration
	value    []byte
}

// TailTopic returns the name of the topic that a feed writes to.
func TailTopic(s dataset.Shape) string { return fmt.Sprint("compare-tail-", s.Partitions) }

// Feed brings all partitions of the tailed topic to the same end offset.
func (w *Writer) Feed(ctx context.Context, s dataset.Shape, interval time.Duration) (*Feed, error) {
	t, err := w.Open(ctx, TailTopic(s), s.Partitions)
	if err != nil {
		return nil, err
	}
	s.Records += job.Settling
	f := &Feed{Topic: t, Offset: slices.Max(t.Ends), shape: s, interval: interval, value: dataset.Value(rand.New(rand.NewPCG(1, 2)), s.ValueBytes)}
	n := len(t.Ends)
	for i := range n + s.Records {
		f.Sum.Add(int32(i%n), f.Offset+int64(i/n), checksum.Of(nil, f.value))
	}
	var batches []kmsg.ProduceRequestTopicPartition
	for p, end := range t.Ends {
		records := slices.Repeat([]kmsg.Record{{Value: f.value}}, int(f.Offset-end)+1)
		batches = append(batches, seal(int32(p), encode(records...)))
	}
	return f, t.produce(ctx, nil, batches...)
}

// Send writes one record each interval to the partitions in rotation.
func (f *Feed) Send(ctx context.Context) error {
	start := time.Now()
	for i := range f.shape.Records {
		time.Sleep(time.Until(start.Add(time.Duration(i) * f.interval)))
		binary.LittleEndian.PutUint64(f.value[job.SentAt:], uint64(time.Now().UnixNano()))
		if err := f.Topic.produce(ctx, nil, seal(int32(i)%f.shape.Partitions, encode(kmsg.Record{Value: f.value}))); err != nil {
			return err
		}
	}
	return nil
}
