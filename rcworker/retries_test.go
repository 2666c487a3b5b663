package rcworker_test

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

func TestGivingUpNeedsAChoiceOfRetries(t *testing.T) {
	withDeadLetters(t, func(t *testing.T, f *fixture) {
		for way, cfg := range map[string]rcworker.Config{
			"Handle":      {Handle: rejectAll},
			"IsolateKeys": {Handle: rejectAll, IsolateKeys: true},
			"HandleBatch": {HandleBatch: new(batchLog).handle},
			"Transform":   {Transform: copyAfter(rejectAll)},
		} {
			opts := append(f.Options(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic))
			if cfg.Transform != nil {
				opts = append(opts, kgo.TransactionalID("enricher"))
			}
			withLetters, withOnFailure := cfg, cfg
			withLetters.DeadLetterTopic = deadTopic
			withOnFailure.OnFailure = acceptAll
			for _, cfg := range []rcworker.Config{withLetters, withOnFailure} {
				w, err := rcworker.New(cfg, opts...)
				if err == nil {
					w.Consumer().Close()
				}
				require.Regexp(t, `set Retries: math.MaxInt .* rcworker.Permanent .* or -1 `, err, way)
			}
		}
	})
}

func failAndCount(calls *atomic.Int32) handler {
	return func(context.Context, *kgo.Record) error {
		calls.Add(1)
		return errHandler
	}
}

func TestNegativeRetriesMeanNone(t *testing.T) {
	for way, start := range singleRecordWays {
		for name, cfg := range map[string]rcworker.Config{
			"DeadLetterTopic": {Retries: -1, DeadLetterTopic: deadTopic},
			"OnFailure":       {Retries: math.MinInt, OnFailure: acceptAll},
			"neither":         {Retries: -1},
		} {
			t.Run(way+"/"+name, func(t *testing.T) {
				withDeadLetters(t, func(t *testing.T, f *fixture) {
					f.produce(0, "a")
					var calls atomic.Int32
					m := start(f, cfg, failAndCount(&calls))
					if name == "neither" {
						require.ErrorIs(t, m.wait(), errHandler)
					} else {
						f.awaitCommit(0, 1)
					}
					require.EqualValues(t, 1, calls.Load())
				})
			})
		}
	}
}

func TestReplayNeedsNoChoiceOfRetries(t *testing.T) {
	for _, retries := range []int{0, -1} {
		t.Run(fmt.Sprint(retries), func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				f.write(letterOf(group, 0, 7))
				var calls atomic.Int32
				r := replayer{fixture: f, cfg: rcworker.Config{Retries: retries, Handle: failAndCount(&calls)}}
				r.require(allWaiting, rcworker.ReplayStats{DeadLettered: 1})
				require.EqualValues(t, 1, calls.Load())
			})
		})
	}
}
