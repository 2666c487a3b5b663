package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/fill"
)

func TestGoContestantsHandleEveryRecordInOrder(t *testing.T) {
	at := fakeSite(t)
	topic := fill.Keyed{Partitions: 6, Records: pollRecords + 1000, Keys: 500, HotPercent: 2}
	require.NoError(t, at.Writer.Keyed(t.Context(), topic))

	for name, consume := range goContestants {
		for _, byPartition := range []bool{false, true} {
			if byPartition && name == isolatedContestant {
				continue
			}
			group := fmt.Sprintf("%s,byPartition=%t", name, byPartition)
			t.Run(group, func(t *testing.T) {
				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				defer stop()
				var mu sync.Mutex
				var handled, misordered int
				failed := make(map[int32]bool)
				next := make(map[string]int64)
				job := task{brokers: at.Brokers, topic: topic.Topic(), group: group, load: load{byPartition: byPartition}}
				require.NoError(t, consume(ctx, job, func(r *kgo.Record) error {
					if r.Offset%100 == 0 {
						time.Sleep(time.Millisecond) // lets a later record overtake, if it can
					}
					sequence := string(r.Key)
					if byPartition {
						sequence = fmt.Sprint(r.Partition)
					}
					mu.Lock()
					defer mu.Unlock()
					if r.Offset == 50 && !failed[r.Partition] {
						failed[r.Partition] = true
						return errCall
					}
					if r.Offset < next[sequence] {
						misordered++
					}
					next[sequence] = r.Offset + 1
					handled++
					if handled == topic.Records {
						stop()
					}
					return nil
				}))
				assert.Equal(t, topic.Records, handled)
				assert.Zero(t, misordered)
			})
		}
	}
}

func TestMeterCountsTheWindowFromTheFirstCall(t *testing.T) {
	serial := func(ctx context.Context, _ task, handle func(*kgo.Record) error) error {
		time.Sleep(time.Minute)
		for ctx.Err() == nil {
			_ = handle(nil) // the next call stands for the retry
		}
		return nil
	}
	const window = 2*time.Second + wait/2
	for _, c := range []struct {
		load    load
		records int64
		wall    time.Duration
	}{
		{load{wait: wait / 2}, 300, 300 * wait / 2}, // the topic ends
		{load{wait: wait}, 200, window},
		{load{wait: wait, slowEvery: 100}, 101, window},
		{load{wait: wait, failEvery: 100}, 198, window},
		{load{wait: wait, hangs: true}, 0, window},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.load.stops = true
			r, err := task{records: 300, window: window, load: c.load}.measure(serial)
			require.NoError(t, err)
			assert.Equal(t, c.records, r.Records, "%+v", c.load)
			assert.Equal(t, c.wall, r.Wall, "%+v", c.load)
		})
	}
}

func TestTaskSurvivesItsLine(t *testing.T) {
	want := task{"broker:1", "topic", "group", 7, time.Second, 11, load{wait: wait, slowEvery: 3, failEvery: 5, hangs: true, stops: true, outputs: 2, tenants: true}, nil}
	got, err := readTask(strings.NewReader(want.line()))
	require.NoError(t, err)
	require.Equal(t, want, got)
}

func TestLedgerCountsLateAndRepeatedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger()
		for offset := range int64(4) {
			l.written[recordID{1, offset}] = time.Now()
		}
		fmt.Fprint(l, "a warning\nhandled 1 0\nhandled 1 1\nhandled 1 ")
		time.Sleep(lateAfter + 1)
		fmt.Fprint(l, "2\nhandled 1 0\n")
		l.written[recordID{1, 4}] = time.Now()
		require.InDelta(t, 0.5, l.late(time.Now()), 0)
		require.Equal(t, 1, l.repeats)
	})
}

func TestInvalidOptions(t *testing.T) {
	for _, args := range []string{"-rows x", "-contestants x", "-window 0", "-rate 0", "-rows [", "x"} {
		_, err := parseOptions(strings.Fields(args))
		require.Error(t, err, args)
	}
}
