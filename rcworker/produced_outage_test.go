package rcworker_test

import (
	"context"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcworker"
)

var bothWays = map[string]func(context.Context, ...*kgo.Record) error{"Produce": rcworker.Produce, "ProduceSync": rcworker.ProduceSync}

// The member loses its partitions, and kgo fails their outputs with the error of its latest dial.
func TestProducingWorkerOutlastsAnOutageOfTheCluster(t *testing.T) {
	for way, produce := range bothWays {
		for protocol, option := range groupProtocols {
			t.Run(way+", "+protocol, func(t *testing.T) {
				withFixture(t, 1, func(t *testing.T, f *fixture) {
					f.createTopic(outputTopic, 6) // kgo cannot fail the batch that has met the broken connection
					link := testnet.NewLink(f.Dial)
					m := f.start(rcworker.Config{Retries: math.MaxInt, Handle: func(ctx context.Context, r *kgo.Record) error {
						time.Sleep(time.Second)
						return produce(ctx, &kgo.Record{Topic: outputTopic, Partition: int32(r.Offset), Value: r.Key})
					}}, option, link.Option(), kgo.SessionTimeout(45*time.Second), kgo.RecordPartitioner(kgo.ManualPartitioner()))
					f.produce(0, "abcdef")
					f.await("two outputs", func() bool { return m.Stats().Handled == 2 && m.Consumer().BufferedProduceRecords() == 0 })
					link.Disconnect()
					time.Sleep(90 * time.Second)
					link.Restore()
					f.awaitCommit(0, 6)
					require.NoError(t, m.stop())
					written := make(map[string]bool)
					for _, r := range readPartitions(t, f.Cluster, outputTopic, 6) {
						written[string(r.Value)] = true
					}
					require.Len(t, written, 6)
				})
			})
		}
	}
}

// kgo cannot fail a batch that may have been written. So the cancelled batch behind it is still buffered when the member has
// rejoined, and then takes the new outputs with it.
func TestOutputBehindThoseOfALostPartitionIsSentAgain(t *testing.T) {
	for way, produce := range bothWays {
		t.Run(way, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				unsure := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: outputTopic, Err: kerr.NotEnoughReplicasAfterAppend, Count: -1})
				m := f.start(rcworker.Config{Concurrency: 4, Handle: func(ctx context.Context, r *kgo.Record) error {
					large := outputOf(r)
					large.Headers = []kgo.RecordHeader{{Value: noise(600_000)}} // each output has its own batch
					return produce(ctx, large)
				}})
				f.produce(0, "ab")
				f.await("the outputs", func() bool { return unsure.Hits() > 0 && m.Consumer().BufferedProduceRecords() == 2 })
				f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
				f.await("the repeated inputs", func() bool { return m.Consumer().BufferedProduceRecords() == 4 })
				unsure.Remove()
				f.awaitCommit(0, 2)
				require.NoError(t, m.stop())
				require.Subset(t, strings.Fields(f.output()), []string{"a", "b"})
			})
		})
	}
}

// A finished mixed batch keeps its outputs when its partitions are lost. kgo fails them with those of an earlier call.
func TestOutputsOfAMixedBatchFailWithThoseOfItsLostPartitions(t *testing.T) {
	withOutput(t, 2, func(t *testing.T, f *fixture) {
		end := f.refuseOutputs()
		m := f.start(rcworker.Config{MixPartitions: true, BatchWait: time.Second, HandleBatch: produceKeys})
		f.produce(0, "a")
		f.awaitHandled(m, 1)
		f.produce(0, "b")
		f.produce(1, "c")
		f.awaitHandled(m, 3)
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
		f.await("the failures", func() bool { return strings.Contains(m.log.String(), "has dropped a buffered record") })
		end()
		f.awaitCommit(0, 2)
		f.awaitCommit(1, 1)
		require.NoError(t, m.stop())
	})
}
