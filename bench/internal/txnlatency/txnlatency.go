// Package txnlatency measures how long transactional records take to be delivered.
// The producers and consumers share a process, so all consumers see the same
// transactions on the same clock.
package txnlatency

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/result"
)

var durations = []time.Duration{10 * time.Millisecond, 100 * time.Millisecond, time.Second}

// pause lets the coordinator complete a transaction before the next one begins.
const pause = 40 * time.Millisecond

// Measure runs transactions of all durations concurrently for about total, and at
// least one of each.
func Measure(ctx context.Context, w *fill.Writer, brokers string, total time.Duration) ([]result.Txn, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*total+time.Minute)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	all := make([][]result.Txn, len(durations))
	for i, d := range durations {
		group.Go(func() error {
			topic, err := w.Open(ctx, fmt.Sprint("compare-txn-", time.Now().Unix(), "-", d), 1)
			if err != nil {
				return err
			}
			count := max(1, math.Round(float64(total)/float64(d+pause)))
			all[i], err = series(ctx, job.Job{Brokers: brokers, Topic: topic.Name, Partitions: 1, Records: int64(count)}, d)
			return err
		})
	}
	err := group.Wait()
	return slices.Concat(all...), err
}

// series measures one transaction of duration d for each of the job's records.
func series(ctx context.Context, j job.Job, d time.Duration) ([]result.Txn, error) {
	producer, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(j.Brokers, ",")...),
		kgo.TransactionalID(j.Topic), kgo.DefaultProduceTopic(j.Topic), kgo.ProducerLinger(0))
	if err != nil {
		return nil, err
	}
	defer producer.Close()
	var (
		txns      []result.Txn
		consumers []consumer
	)
	for _, committed := range []bool{true, false} {
		for _, name := range []string{"rc", "kgo"} {
			c, err := newConsumer(j, name, committed)
			if err != nil {
				return nil, err
			}
			defer c.Close()
			consumers = append(consumers, c)
			txns = append(txns, result.Txn{Duration: d, Client: name, ReadCommitted: committed})
		}
	}
	if _, err := transact(ctx, producer, consumers, 0); err != nil { // opens all connections
		return nil, err
	}
	for range j.Records {
		time.Sleep(pause)
		t, err := transact(ctx, producer, consumers, d)
		if err != nil {
			return nil, err
		}
		for i, at := range t.delivered {
			txns[i].FromProduce = append(txns[i].FromProduce, at.Sub(t.produced))
			txns[i].FromEnd = append(txns[i].FromEnd, at.Sub(t.ended))
		}
	}
	return txns, nil
}
