package rcconsumer_test

import (
	"math/rand/v2"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// produceMixed produces a random mix of non-transactional, committed and aborted
// batches.
func (env *testEnv) produceMixed(r *rand.Rand, batches int) {
	env.t.Helper()
	for range batches {
		switch vs := values(1 + r.IntN(4)); r.IntN(4) {
		case 0:
			env.produce(topic, 0, vs...)
		case 1:
			env.beginTxn(topic, 0, vs...)(false)
		default:
			env.beginTxn(topic, 0, vs...)(true)
		}
	}
}

func TestCommitThroughMarkersFalseMatchesKgo(t *testing.T) {
	modes := map[string][]kgo.Opt{
		"auto": nil, "greedy": {kgo.GreedyAutoCommit()}, "marks": {kgo.AutoCommitMarks()}, "manual": {manualCommit},
	}
	for name, opts := range modes {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				seed := rand.Uint64()
				t.Log("seed", seed)
				r := rand.New(rand.NewPCG(seed, 1))
				env.produceMixed(r, 15)
				all := append([]kgo.Opt{rcconsumer.CommitThroughMarkers(false)}, opts...)
				for range 4 {
					requireSameAsKgo(t, env, randomProgram(r.Uint64(), 25), all...)
				}
			})
		})
	}
}

// A committed offset beyond the log end causes a reset. kgo then commits nothing
// until a poll returns records.
func TestResetAloneDoesNotCommit(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		commit := func(offset int64) func(*driver) {
			return func(d *driver) { d.commitSync(t.Context(), epochOffsets(-1, offset), d.logResult("sync")) }
		}
		opts := []kgo.Opt{rcconsumer.CommitThroughMarkers(false), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}
		requireSameAsKgo(t, env, commit(100), opts...)
		requireSameAsKgo(t, env, func(d *driver) {
			d.awaitAutoCommit()
			d.logState("beyond the end")
			d.poll(3)
			d.awaitAutoCommit()
			d.logState("polled")
			d.poll(2)
			d.awaitAutoCommit()
			d.logState("polled again")
		}, opts...)
	})
}
