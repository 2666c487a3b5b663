package rcconsumer_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// reentrantHook calls back into the consumer from each of its hook methods.
type reentrantHook struct{ c *rcconsumer.Consumer }

func (h *reentrantHook) callConsumer() {
	if h.c != nil {
		h.c.Positions()
		h.c.BufferedFetchRecords()
	}
}

func (h *reentrantHook) OnAbortedBatch(string, int32, rcconsumer.BatchInfo) { h.callConsumer() }
func (h *reentrantHook) OnFetchError(string, int32, error)                  { h.callConsumer() }
func (h *reentrantHook) OnOffsetReset(string, int32, int64, int64)          { h.callConsumer() }
func (h *reentrantHook) OnFetchRecordBuffered(*kgo.Record)                  { h.callConsumer() }
func (h *reentrantHook) OnFetchRecordUnbuffered(*kgo.Record, bool)          { h.callConsumer() }

// callRandomMethod calls a random method that changes or inspects the assignment.
func callRandomMethod(c *rcconsumer.Consumer, rnd *rand.Rand) {
	name := modelTopics[rnd.IntN(len(modelTopics))]
	id := rnd.Int32N(4)
	list := map[string][]int32{name: {id}}
	calls := []func(){
		func() { c.AddConsumeTopics(name) },
		func() {
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{name: {id: kgo.NewOffset().AtStart().Relative(rnd.Int64N(3))}})
		},
		func() { c.AddConsumePartitions(map[string]map[int32]kgo.Offset{name: {id: exactly(rnd.Int64N(9))}}) },
		func() { c.RemoveConsumePartitions(list) },
		func() { c.PurgeTopicsFromConsuming(name) },
		func() { c.PurgeTopicsFromClient(name) },
		func() { c.PauseFetchPartitions(list) },
		func() { c.ResumeFetchPartitions(list) },
		func() { c.PauseFetchTopics(name) },
		func() { c.ResumeFetchTopics(name) },
		func() {
			c.SetOffsets(map[string]map[int32]kgo.EpochOffset{name: {id: {Epoch: -1, Offset: rnd.Int64N(9)}}})
		},
		func() { c.UpdateFetchMaxBytes(rnd.Int32N(1000), rnd.Int32N(500)) },
		func() { c.GetConsumeTopics() },
		func() { c.BufferedFetchRecords() },
		func() { c.BufferedFetchBytes() },
		func() { c.Positions() },
		func() { c.Stats() },
		func() { poll(c, time.Millisecond) },
		func() { c.PollRecords(noWait, 1+rnd.IntN(5)) },
	}
	calls[rnd.IntN(len(calls))]()
}

// Several goroutines call random methods while leaders change and the consumer
// closes. Close must release all buffers and stop all goroutines; synctest fails
// the test on a leak.
func TestCloseDuringConcurrentCalls(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
				for i, name := range modelTopics {
					require.NoError(t, env.CreateTopic(name, int32(i+1), nil))
					env.produceLabelled(name, 0, 0, 9)
					env.produceTxn(name, false, records(name, int32(i), []string{"x", "y"}))
				}
				hook := &reentrantHook{}
				c := env.consumer(kgo.WithHooks(hook), kgo.MetadataMaxAge(100*time.Millisecond),
					kgo.FetchMaxWait(20*time.Millisecond), rcconsumer.BufferBytes(2000))
				hook.c = c
				var workers sync.WaitGroup
				for worker := range uint64(8) {
					workers.Go(func() {
						rnd := rand.New(rand.NewPCG(seed, worker))
						for range 300 {
							callRandomMethod(c, rnd)
							time.Sleep(time.Duration(rnd.IntN(3)) * time.Millisecond)
						}
					})
				}
				workers.Go(func() {
					for n := range int32(20) {
						require.NoError(t, env.MoveTopicPartition(modelTopics[n%3], 0, n%2))
						time.Sleep(10 * time.Millisecond)
					}
				})
				time.Sleep(200 * time.Millisecond)
				c.Close()
				workers.Wait()
				require.Zero(t, c.BufferedFetchRecords())
				require.Zero(t, c.BufferedFetchBytes())
				require.Zero(t, env.fetchesDuring(time.Minute), "fetches after Close")
			})
		})
	}
}
