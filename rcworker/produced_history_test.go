package rcworker_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcworker"
)

const outputHistoryPartitions = 4

// outputHistory runs a group whose handlers produce without waiting, through deploys, crashes and outages. Its model is
// the set of inputs: each must have an output in the end.
type outputHistory struct {
	*fixture
	r *rand.Rand
	// calm histories have only deploys and failing calls, so Run must never fail.
	calm    bool
	cfg     rcworker.Config
	opts    []kgo.Opt
	promise func(*kgo.Record, error)

	keysFail atomic.Bool
	inputs   []string
	ends     [outputHistoryPartitions]int64
	members  []outputMember
}

type outputMember struct {
	*member
	link *testnet.Link
}

func TestRandomHistoriesLoseNoOutput(t *testing.T) {
	for i, seed := range testseed.Series(t, *histories) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			withOutput(t, outputHistoryPartitions, func(t *testing.T, f *fixture) {
				h := newOutputHistory(f, seed)
				t.Logf("calm %t, promise %t, %+v", h.calm, h.promise != nil, h.cfg)
				h.run()
			})
		})
	}
}

func newOutputHistory(f *fixture, seed uint64) *outputHistory {
	r := rand.New(rand.NewPCG(seed, testseed.Salt("outputs")))
	h := &outputHistory{fixture: f, r: r, calm: r.IntN(3) == 0, promise: oneOf(r, nil, ignoreResult)}
	h.cfg = rcworker.Config{
		Concurrency: oneOf(r, 1, 8), Retries: math.MaxInt, DrainTimeout: oneOf(r, 3*time.Second, 20*time.Second),
		Backoff: func(int) time.Duration { return 300 * time.Millisecond }, MaxUncommitted: rcworker.Limit{Records: oneOf[int64](r, 0, 40)},
	}
	switch r.IntN(4) {
	case 0:
		h.cfg.IsolateKeys = true
	case 1:
		h.cfg.BatchSize = 5
	case 2:
		h.cfg.BatchSize = 5
		h.cfg.MixPartitions = true
	}
	h.opts = slices.Concat(oneOf(r, protocols...), []kgo.Opt{
		kgo.ProducerLinger(oneOf(r, 0, 10*time.Millisecond, 2*time.Second)), kgo.AutoCommitInterval(oneOf(r, 100*time.Millisecond, 5*time.Second)),
		kgo.MaxBufferedRecords(oneOf(r, 5, 10_000)),
	})
	return h
}

func (h *outputHistory) join() {
	m := outputMember{link: testnet.NewLink(h.Dial)}
	started := make(chan struct{})
	handle := func(ctx context.Context, records []*kgo.Record) error {
		<-started
		time.Sleep(5 * time.Millisecond)
		for _, r := range records {
			if string(r.Key) == "x" && h.keysFail.Load() {
				m.Consumer().Produce(ctx, &kgo.Record{Topic: outputTopic, Value: []byte("failure")}, h.promise)
				return errHandler
			}
			m.Consumer().Produce(ctx, &kgo.Record{Topic: outputTopic, Value: fmt.Append(nil, r.Partition, r.Offset)}, h.promise)
		}
		return nil
	}
	cfg := h.cfg
	if cfg.BatchSize > 0 {
		cfg.HandleBatch = handle
	} else {
		cfg.Handle = func(ctx context.Context, r *kgo.Record) error { return handle(ctx, []*kgo.Record{r}) }
	}
	m.member = h.start(cfg, append(slices.Clone(h.opts), m.link.Option())...)
	close(started)
	h.members = append(h.members, m)
}

func (h *outputHistory) leave(crash bool) {
	i := h.r.IntN(len(h.members))
	m := h.members[i]
	h.members = slices.Delete(h.members, i, i+1)
	if crash {
		m.link.Disconnect()
	}
	err := m.stop()
	h.t.Log(time.Now(), "left", crash, err)
	if h.calm && err != nil {
		require.NotRegexp(h.t, "not delivered|cancelled", err.Error(), "only a failing key may hold up the drain")
	}
}

func (h *outputHistory) write() {
	partition := h.r.Int32N(outputHistoryPartitions)
	var keys string
	for range 1 + h.r.IntN(30) {
		keys += oneOf(h.r, "a", "b", "c", "d", "e", "x")
		h.inputs = append(h.inputs, fmt.Sprint(partition, h.ends[partition]))
		h.ends[partition]++
	}
	h.produce(partition, keys)
}

func (h *outputHistory) step() {
	switch n := h.r.IntN(8); {
	case len(h.members) == 0, n == 0 && len(h.members) < 3:
		h.join()
	case n == 1:
		h.leave(false)
	case n == 2:
		h.keysFail.Store(!h.keysFail.Load())
	case h.calm:
	case n == 3:
		h.leave(true)
	case n == 4:
		time.AfterFunc(oneOf(h.r, time.Second, 30*time.Second), h.refuseOutputs())
	case n == 5:
		h.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
	}
}

func (h *outputHistory) run() {
	for range 25 {
		h.write()
		time.Sleep(oneOf(h.r, 10*time.Millisecond, 80*time.Millisecond, time.Second, 6*time.Second))
		h.step()
	}
	h.keysFail.Store(false)
	for len(h.members) > 0 { // some may have stopped by themselves
		h.leave(false)
	}
	time.Sleep(time.Minute) // the faults end

	// kgo's sessions recover from a leftover fault by themselves, but a lost partition can stop Run.
	h.await("the commits", func() bool {
		if len(h.members) == 0 || h.members[0].Consumer().Context().Err() != nil {
			h.members = nil
			h.join()
		}
		for partition, end := range h.ends {
			if max(0, h.committed(int32(partition))) != end {
				return false
			}
		}
		return true
	})
	outputs := make(map[string]bool)
	for _, r := range readAll(h.t, h.Cluster, outputTopic) {
		outputs[string(r.Value)] = true
	}
	require.Empty(h.t, slices.DeleteFunc(h.inputs, func(input string) bool { return outputs[input] }), "inputs without an output")
}
