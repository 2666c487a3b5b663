package main

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
)

const (
	changeAfter  = 3 * time.Second  // from the start until the link or the handler slows
	observeFor   = 25 * time.Second // a link that has slowed
	retries      = 40
	retryBackoff = 100 * time.Millisecond
	liveInterval = 100 * time.Millisecond
	liveSamples  = 150
	slowHandler  = 10 * time.Millisecond // for each record of the backlog, which is 1 MB/s
)

var (
	long      = dataset.Shape{Partitions: 1, Codec: "none", ValueBytes: 10_000, BatchRecords: 10, Records: 29_000}
	short     = long.Scaled(0.1)
	liveShape = dataset.Shape{Partitions: 1, ValueBytes: 100, Records: int(runTimeout / liveInterval)}
)

// scenario is a row of the table.
type scenario struct {
	name, title string
	backlog     dataset.Shape
	live        bool // also consume a topic that is being written
	rate        int  // of the link, or 0 if it is unlimited
	laterRate   int  // from changeAfter, or 0 if the rate stays
	opts        []kgo.Opt
	run         func(*application) (figure string, err error)
}

var scenarios = []scenario{
	{name: "many", title: "16 consumers each read 29 MB of a backlog in turn: peak resident MiB", backlog: long, run: catchUpInTurn},
	{name: "keep", title: "One consumer keeps 20 of 29,000 records of 10 kB: peak resident MiB", backlog: long, run: keepFew},
	{name: "retry-one", title: "One record fails 40 times: MiB downloaded per retry", backlog: short, run: retryRecords(1)},
	{name: "retry-many", title: "40 records in 290 MB fail once: MiB downloaded per retry", backlog: long, run: retryRecords(retries)},
	{name: "live", title: "A live topic beside a backlog at 10 MB/s: median; longest wait in s", backlog: long, live: true, rate: 10e6, run: liveWait(0)},
	{name: "live-slow", title: "The same, and the handler slows to 1 MB/s", backlog: long, live: true, rate: 10e6, run: liveWait(slowHandler)},
	{
		name: "live-slow-serial", title: "The same with `MaxConcurrentFetches(1)`", backlog: long, live: true, rate: 10e6,
		opts: []kgo.Opt{kgo.MaxConcurrentFetches(1)}, run: liveWait(slowHandler),
	},
	{name: "drop", title: "The link drops from 50 to 1 MB/s: longest gap in s", backlog: long, rate: 50e6, laterRate: 1e6, run: longestGap},
	{
		name: "drop-far", title: "To 250 kB/s with `RequestTimeoutOverhead(60s)`: longest gap in s", backlog: long, rate: 50e6, laterRate: 250e3,
		opts: []kgo.Opt{kgo.RequestTimeoutOverhead(time.Minute)}, run: longestGap,
	},
}

func findScenario(name string) (scenario, error) {
	i := slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == name })
	if i < 0 {
		return scenario{}, fmt.Errorf("unknown scenario %q", name)
	}
	return scenarios[i], nil
}

func (s scenario) partitions() map[string]map[int32]kgo.Offset {
	partitions := map[string]map[int32]kgo.Offset{s.backlog.Topic(): {0: kgo.NewOffset().At(0)}}
	if s.live {
		partitions[fill.TailTopic(liveShape)] = map[int32]kgo.Offset{0: kgo.NewOffset().AtEnd()}
	}
	return partitions
}

func (s scenario) isLast(r *kgo.Record) bool {
	return r.Offset == int64(s.backlog.Records-1) && r.Topic == s.backlog.Topic()
}

func peakMiB() string { return fmt.Sprint(usage.PeakKiB(os.Getpid()) >> 10) }

// catchUpInTurn leaves each consumer open with whatever it has buffered.
func catchUpInTurn(a *application) (string, error) {
	for range 16 {
		err := a.consume(func(r *kgo.Record) verdict {
			if r.Offset == int64(short.Records) {
				return done
			}
			return next
		})
		if err != nil {
			return "", err
		}
	}
	return peakMiB(), nil
}

func keepFew(a *application) (string, error) {
	var kept []*kgo.Record
	err := a.consume(func(r *kgo.Record) verdict {
		if r.Offset%int64(a.backlog.Records/20) == 0 {
			kept = append(kept, r)
		}
		return a.untilEnd(r)
	})
	return peakMiB(), err
}

// retryRecords spreads the retries over n evenly spaced records. It counts the bytes
// beyond the backlog's own size.
func retryRecords(n int) func(*application) (string, error) {
	return func(a *application) (string, error) {
		spacing := int64(a.backlog.Records / n)
		failures := map[int64]int{}
		err := a.consume(func(r *kgo.Record) verdict {
			if r.Offset%spacing != spacing/2 || failures[r.Offset] == retries/n {
				return a.untilEnd(r)
			}
			failures[r.Offset]++
			time.Sleep(retryBackoff)
			return retry
		})
		if err != nil {
			return "", err
		}
		used, err := fill.LogBytes(a.backlog)
		return fmt.Sprintf("%.1f", float64(a.traffic.Received()-used)/retries/(1<<20)), err
	}
}

// liveWait measures from the sending of a live record to its handling. From changeAfter,
// each record of the backlog takes work.
func liveWait(work time.Duration) func(*application) (string, error) {
	return func(a *application) (string, error) {
		start := time.Now()
		backlog := a.backlog.Topic()
		var waits []time.Duration
		err := a.duringBacklog(func(r *kgo.Record) verdict {
			if r.Topic != backlog {
				sent := time.Unix(0, int64(binary.LittleEndian.Uint64(r.Value[job.SentAt:])))
				waits = append(waits, time.Since(sent))
			} else if time.Since(start) > changeAfter {
				time.Sleep(work)
			}
			if len(waits) == liveSamples {
				return done
			}
			return next
		})
		return fmt.Sprintf("%.2f; %.2f", stats.Percentile(waits, 50).Seconds(), stats.Percentile(waits, 100).Seconds()), err
	}
}

// longestGap measures the time without a record. A gap that has begun is measured to its end.
func longestGap(a *application) (string, error) {
	start := time.Now()
	previous := start
	var longest time.Duration
	err := a.duringBacklog(func(*kgo.Record) verdict {
		longest = max(longest, time.Since(previous))
		previous = time.Now()
		if previous.Sub(start) > changeAfter+observeFor {
			return done
		}
		return next
	})
	return fmt.Sprintf("%.1f", longest.Seconds()), err
}
