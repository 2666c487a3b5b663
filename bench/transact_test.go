package bench

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

const transactionsPerRun = 100

// BenchmarkTransact copies a topic on a real broker with both sessions in each
// iteration, in alternating order. It reports the medians of our figures over kgo's.
func BenchmarkTransact(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{})
	small := newCopyJob(b, c, 10)
	filtered := small
	filtered.noOutput = true
	for _, job := range []copyJob{small, newCopyJob(b, c, 1000), filtered} {
		for i, versions := range []*kversion.Versions{kversion.V3_9_0(), kversion.Stable()} {
			b.Run(fmt.Sprintf("records=%d/output=%t/protocol=%d", job.records, !job.noOutput, i+1), func(b *testing.B) {
				var rate, rateRatio, cpuRatio, kgoAborts []float64
				for oursFirst := false; b.Loop(); oursFirst = !oursFirst {
					theirs, ours := job.run(b, oursFirst, versions), job.run(b, !oursFirst, versions)
					if oursFirst {
						theirs, ours = ours, theirs
					}
					require.Zero(b, ours.aborts)
					kgoAborts = append(kgoAborts, float64(theirs.aborts))
					rate = append(rate, ours.rate)
					rateRatio = append(rateRatio, ours.rate/theirs.rate)
					cpuRatio = append(cpuRatio, ours.cpu/theirs.cpu)
				}
				b.ReportMetric(stats.Percentile(rate, 50), "txn/s")
				b.ReportMetric(stats.Percentile(rateRatio, 50), "rate/kgo")
				b.ReportMetric(stats.Percentile(cpuRatio, 50), "cpu/kgo")
				b.ReportMetric(stats.Percentile(kgoAborts, 50), "kgo-aborts")
			})
		}
	}
}

type copyJob struct {
	cluster  *kafkatest.Cluster
	in, out  string
	records  int // per transaction
	noOutput bool
}

func newCopyJob(b *testing.B, c *kafkatest.Cluster, records int) copyJob {
	job := copyJob{cluster: c, in: c.Topic(b, kafkatest.TopicConfig{}), out: c.Topic(b, kafkatest.TopicConfig{}), records: records}
	values := make([]string, records)
	for i := range values {
		values[i] = fmt.Sprintf("%010d", i) + strings.Repeat("v", valueBytes-10)
	}
	for range transactionsPerRun {
		c.Produce(b, job.in, 0, kafkatest.Values(values...))
	}
	return job
}

type transactSession interface {
	Begin() error
	PollRecords(context.Context, int) kgo.Fetches
	Produce(context.Context, *kgo.Record, func(*kgo.Record, error))
	End(context.Context, kgo.TransactionEndTry) (bool, error)
	Close()
}

func newSession(ours bool, opts []kgo.Opt) (transactSession, error) {
	if ours {
		return rcconsumer.NewGroupTransactSession(opts...)
	}
	return kgo.NewGroupTransactSession(opts...)
}

// copyResult has the rate of commits after the first, and the CPU time of all.
type copyResult struct {
	rate, cpu float64
	aborts    int
}

func (j copyJob) run(b *testing.B, ours bool, versions *kversion.Versions) copyResult {
	group, cpuBefore := kafkatest.Name(b), usage.CPU()
	s, err := newSession(ours, append(j.cluster.Options(), kgo.MaxVersions(versions), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumerGroup(group), kgo.TransactionalID(group), kgo.ConsumeTopics(j.in), kgo.DefaultProduceTopic(j.out)))
	require.NoError(b, err)
	defer s.Close()
	var began time.Time
	aborts := 0
	for i := range transactionsPerRun {
		for !j.copyOnce(b, s) {
			aborts++
		}
		if i == 0 {
			began = time.Now()
		}
	}
	return copyResult{(transactionsPerRun - 1) / time.Since(began).Seconds(), (usage.CPU() - cpuBefore).Seconds(), aborts}
}

func (j copyJob) copyOnce(b *testing.B, s transactSession) (committed bool) {
	ctx := b.Context()
	require.NoError(b, s.Begin())
	var first kgo.FirstErrPromise
	for left := j.records; left > 0; {
		fetches := s.PollRecords(ctx, left)
		require.NoError(b, fetches.Err())
		left -= fetches.NumRecords()
		if !j.noOutput {
			fetches.EachRecord(func(r *kgo.Record) { s.Produce(ctx, kgo.SliceRecord(r.Value), first.Promise()) })
		}
	}
	committed, err := s.End(ctx, kgo.TryCommit)
	require.NoError(b, err)
	require.NoError(b, first.Err())
	return committed
}
