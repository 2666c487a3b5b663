package inspect

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/segment"
)

// cleanedLog is a partition that a real cleaner compacts as early as it can.
type cleanedLog struct {
	*kafkatest.Cluster
	topic, dir string
	seen       map[string]int // the cases that the test has met
}

func newCleanedLog(t *testing.T, c *kafkatest.Cluster) *cleanedLog {
	topic := c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{
		"cleanup.policy": "compact", "delete.retention.ms": "100", "segment.ms": "200", "min.cleanable.dirty.ratio": "0", "segment.index.bytes": "4096",
	}})
	return &cleanedLog{c, topic, c.Local().Node(0).PartitionDir(topic, 0), map[string]int{}}
}

func keyed(keys ...int) (b kafkatest.Batch) {
	for _, key := range keys {
		b.Records = append(b.Records, kafkatest.Record{Key: fmt.Append(nil, key), Value: make([]byte, 1000)})
	}
	return b
}

// missingMarkers scans the directory, and counts what the cleaner has left.
func (l *cleanedLog) missingMarkers(t *testing.T) (problems []string) {
	log, err := segment.Open(l.dir)
	require.NoError(t, err)
	defer log.Close()
	var next, lastGap int64
	_, err = log.Scan(t.Context(), segment.Visitor{
		Batch: func(b *segment.Batch, txn *segment.Transaction) error {
			if b.FirstOffset > next {
				lastGap = next
			}
			next = b.LastOffset() + 1
			switch {
			case b.Kind == abortset.EmptyControl:
				l.seen["emptied marker"]++
			case b.Kind == abortset.Transactional && b.Count == 0:
				l.seen["emptied batch"]++
			case b.IsControl() && txn.Records > 0:
				l.seen[fmt.Sprintf("%s with epoch +%d", b.Kind, b.ProducerEpoch()-txn.ProducerEpoch)]++
				if lastGap > txn.LastOffset {
					l.seen["gap before a marker"]++
				}
			}
			return nil
		},
		Problem: func(p segment.Problem) {
			if p.Doubt == segment.MissingMarker {
				problems = append(problems, p.Reason)
			}
		},
	})
	require.NoError(t, err)
	return problems
}

// churn runs transactions that end in every way, and checks the log after each step.
func (l *cleanedLog) churn(t *testing.T, version int16) {
	r := rand.New(rand.NewPCG(testseed.Add(t, 0), uint64(version)))
	name := kafkatest.Name(t)
	start := func(i int, timeout time.Duration) *kafkatest.Producer {
		return l.Producer(t, kafkatest.ProducerConfig{TransactionalID: fmt.Sprint(name, i), TransactionVersion: version, Timeout: timeout})
	}
	const long = 10 * time.Minute
	producers := []*kafkatest.Producer{start(0, long), start(1, long), start(2, long)}
	for range 12 {
		for range 40 {
			i := r.IntN(len(producers))
			producers[i].Produce(t, l.topic, 0, keyed(r.IntN(4), r.IntN(1+r.IntN(200))))
			switch r.IntN(8) {
			case 0, 1, 2:
				producers[i].Commit(t)
			case 3, 4:
				producers[i].Abort(t)
			case 5:
				producers[i] = start(i, long)
			}
			require.Empty(t, l.missingMarkers(t))
			_, _, errs := runRCC(t, "count", l.topic, "-b", l.Addrs()[0])
			require.NotContains(t, errs, "missing")
		}
		producers[1] = start(1, long)
		producers[2].Produce(t, l.topic, 0, keyed(0))
		producers[2].Abort(t)
		l.awaitCleaning(t, start(0, 2*time.Second).Produce(t, l.topic, 0, keyed(0))) // it times out
		producers[0] = start(0, long)
	}
}

// awaitCleaning waits until the cleaner has passed an offset three times: it removes data, then
// sets a marker's delete horizon, and then empties or removes the marker.
func (l *cleanedLog) awaitCleaning(t *testing.T, offset int64) {
	for range 3 {
		var last int64
		kafkatest.Wait(t, "the cleaner", func(context.Context) (string, bool) {
			last = l.Produce(t, l.topic, 0, keyed(0))
			require.Empty(t, l.missingMarkers(t))
			log, err := segment.Open(l.dir)
			require.NoError(t, err)
			defer log.Close()
			return fmt.Sprint(log.CleanedOffset), log.CleanedOffset > offset
		})
		offset = last
	}
}

func TestRealCleanerLosesNoMarker(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Private: true, Control: true, Settings: kafkatest.HangSettings()})
	for name, version := range map[string]int16{"version 1": 1, "the cluster's version": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newCleanedLog(t, c)
			l.churn(t, version)
			t.Log(l.seen)
			require.Positive(t, l.seen["emptied marker"])
			require.Positive(t, l.seen["gap before a marker"])
			require.True(t, version != 1 || l.seen["emptied batch"] > 0)
		})
	}

	// No coordinator writes this marker, so it is missing on every replica.
	t.Run("hanging transaction", func(t *testing.T) {
		l := newCleanedLog(t, c)
		config := kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t), TransactionVersion: 1}
		c.Produce(t, l.topic, 0, keyed(0))
		_, err := c.Producer(t, config).TryProduce(t.Context(), l.topic, 0, keyed(1))
		require.NoError(t, err)
		c.Produce(t, l.topic, 0, keyed(0))
		restarted := c.Producer(t, config)
		restarted.Produce(t, l.topic, 0, keyed(2))
		restarted.Commit(t)
		kafkatest.Wait(t, "a gap", func(context.Context) (string, bool) {
			c.Produce(t, l.topic, 0, keyed(0))
			return "", len(l.missingMarkers(t)) == 1
		})
	})
}
