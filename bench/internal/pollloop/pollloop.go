// Package pollloop holds the options and poll loop that kgo and rcconsumer share.
package pollloop

import (
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/job"
)

// Client is a *kgo.Client or a *rcconsumer.Consumer.
type Client interface {
	PollRecords(context.Context, int) kgo.Fetches
	MarkCommitRecords(...*kgo.Record)
}

// Options returns the client options for a job.
func Options(j job.Job) []kgo.Opt {
	opts := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(j.Brokers, ",")...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	}
	if j.Mode != job.Tail {
		opts = append(opts, kgo.FetchMaxWait(job.FetchWait))
	}
	if j.Mode == job.Group {
		return append(opts, kgo.ConsumeTopics(j.Topic), kgo.ConsumerGroup(j.Group), kgo.AutoCommitMarks())
	}
	offsets := map[int32]kgo.Offset{}
	for p := range j.Partitions {
		offsets[p] = kgo.NewOffset().At(j.Offset)
	}
	return append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{j.Topic: offsets}))
}

// MeteredOptions is like Options, and lets m count the Fetch requests of a tailing client,
// or the traffic of one that catches up.
func MeteredOptions(j job.Job, m *job.Meter) []kgo.Opt {
	switch j.Mode {
	case job.Tail:
		return append(Options(j), kgo.WithHooks(fetchCounter{m}))
	case job.CatchUp:
		return append(Options(j), kgo.Dialer(m.Traffic.DialContext))
	default:
		return Options(j)
	}
}

type fetchCounter struct{ meter *job.Meter }

func (c fetchCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() {
		c.meter.CountFetch()
	}
}

// Run polls until the meter is done. If recycle is set, it recycles every record.
func Run(client Client, j job.Job, m *job.Meter, recycle bool) error {
	limit, mark := 0, j.Mode == job.Group
	if j.Mode == job.Handler || j.Mode == job.Slow {
		limit = job.HandlerRecords
	}
	for !m.Done() {
		fetches := client.PollRecords(context.Background(), limit)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			for i, r := range p.Records {
				c := checksum.Of(r.Key, r.Value)
				for _, h := range r.Headers {
					c = c.Header(len(h.Key), h.Value)
				}
				m.Add(r.Partition, r.Offset, r.Value, c)
				if mark {
					client.MarkCommitRecords(p.Records[i : i+1]...) // a new slice would escape through the interface
				}
				if recycle {
					r.Recycle()
				}
			}
		})
		time.Sleep(j.PollWait)
	}
	return nil
}
