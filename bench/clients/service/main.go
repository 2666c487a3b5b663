// Service does one whole job on a backlog as a group member, for BenchmarkWidthOfServices. It prints a JSON report.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/rcworker"
)

// handlers is the concurrency of the README's service.
const handlers = 64

// job is the work of one run.
type job struct {
	group, output string
	records       int64
	idle          time.Duration
	opts          []kgo.Opt

	screen  io.Writer
	handled atomic.Int64
	done    chan struct{} // closed at the last record
}

func (j *job) count(records int) {
	if j.handled.Add(int64(records)) == j.records && records > 0 {
		close(j.done)
	}
}

func (j *job) copyOf(r *kgo.Record) *kgo.Record {
	return &kgo.Record{Topic: j.output, Key: r.Key, Value: r.Value}
}

// show is the work of the README's service.
func (j *job) show(r *kgo.Record) error {
	_, err := fmt.Fprintf(j.screen, "%s\n", r.Value)
	return err
}

// loop is at least once: kgo commits a poll's records after the next poll, which follows the Flush.
func (j *job) loop(ctx context.Context, each func(*kgo.Client, *kgo.Record)) error {
	client, err := kgo.NewClient(j.opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	for err == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) { each(client, r) })
		err = errors.Join(fetches.Err(), client.Flush(ctx))
		j.count(fetches.NumRecords())
	}
	return err
}

func (j *job) transact(ctx context.Context) error {
	session, err := kgo.NewGroupTransactSession(append(j.opts, kgo.TransactionalID(j.group))...)
	if err != nil {
		return err
	}
	defer session.Close()
	for {
		fetches := session.PollRecords(ctx, 1<<16)
		if err := errors.Join(fetches.Err(), session.Begin()); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) { session.Produce(ctx, j.copyOf(r), failOnError) })
		committed, err := session.End(ctx, kgo.TryCommit)
		if err != nil {
			return err
		}
		if committed {
			j.count(fetches.NumRecords())
		}
	}
}

func failOnError(_ *kgo.Record, err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func (j *job) work(ctx context.Context, kind string) error {
	handling := func(handle func(context.Context, *kgo.Record) error) rcworker.Config {
		return rcworker.Config{Concurrency: handlers, Handle: func(ctx context.Context, r *kgo.Record) error {
			defer j.count(1)
			return handle(ctx, r)
		}}
	}
	cfg, known := map[string]rcworker.Config{
		"Handle":      handling(func(context.Context, *kgo.Record) error { return nil }),
		"README":      handling(func(_ context.Context, r *kgo.Record) error { return j.show(r) }),
		"Produce":     handling(func(ctx context.Context, r *kgo.Record) error { return rcworker.Produce(ctx, j.copyOf(r)) }),
		"ProduceSync": handling(func(ctx context.Context, r *kgo.Record) error { return rcworker.ProduceSync(ctx, j.copyOf(r)) }),
		"HandleBatch": {Concurrency: handlers, HandleBatch: func(_ context.Context, records []*kgo.Record) error {
			j.count(len(records))
			return nil
		}},
		"Transform": {Concurrency: handlers, Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			j.count(1)
			return []*kgo.Record{j.copyOf(r)}, nil
		}},
	}[kind]
	if !known {
		return fmt.Errorf("unknown kind %q", kind)
	}
	if cfg.Transform != nil {
		j.opts = append(j.opts, kgo.TransactionalID(j.group))
	}
	w, err := rcworker.New(cfg, j.opts...)
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

func (j *job) run(ctx context.Context, kind string) (err error) {
	switch kind {
	case "kgo-loop":
		err = j.loop(ctx, func(*kgo.Client, *kgo.Record) {})
	case "kgo-print":
		err = j.loop(ctx, func(_ *kgo.Client, r *kgo.Record) { failOnError(r, j.show(r)) })
	case "kgo-copy":
		err = j.loop(ctx, func(client *kgo.Client, r *kgo.Record) { client.Produce(ctx, j.copyOf(r), failOnError) })
	case "kgo-session":
		err = j.transact(ctx)
	default:
		return j.work(ctx, kind)
	}
	if ctx.Err() != nil {
		return nil // that is how a loop of kgo ends
	}
	return err
}

// settleTime lets the last commits and the pools' timers pass before an idle member is measured.
const settleTime = 10 * time.Second

func (j *job) measureIdle(report map[string]float64) {
	time.Sleep(settleTime)
	runtime.GC()
	debug.FreeOSMemory() // a second collection empties the sync.Pools, and the scavenger then has no work left
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	report["idle-MB"] = float64(memory.HeapAlloc) / 1e6
	began := usage.CPU()
	time.Sleep(j.idle)
	report["idle-%"] = 100 * (usage.CPU() - began).Seconds() / j.idle.Seconds()
}

func main() {
	j := &job{done: make(chan struct{})}
	kind := flag.String("kind", "", "kgo-loop, kgo-print, kgo-copy, kgo-session, Handle, README, HandleBatch, Produce, ProduceSync or Transform")
	broker, topic := flag.String("broker", "", "a seed address"), flag.String("topic", "", "the input")
	flag.StringVar(&j.output, "output", "", "the topic of the copies")
	flag.StringVar(&j.group, "group", "", "a new group, and the transactional ID")
	flag.Int64Var(&j.records, "records", 0, "of the input")
	flag.DurationVar(&j.idle, "idle", 0, "measure the member for this long after its last record")
	heap := flag.Int("heap", 0, "MiB of live objects, which make garbage collections rarer")
	profile := flag.String("cpuprofile", os.DevNull, "a file for a CPU profile")
	flag.Parse()

	if *kind == "ProduceSync" { // the whole backlog would take minutes
		j.records /= 8
	}
	screen, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	failOnError(nil, err)
	j.screen = screen
	if *profile != os.DevNull {
		file, err := os.Create(*profile)
		failOnError(nil, err)
		failOnError(nil, pprof.StartCPUProfile(file))
	}
	ballast := make([]byte, *heap<<20)
	defer runtime.KeepAlive(ballast)

	j.opts = []kgo.Opt{kgo.SeedBrokers(*broker), kgo.ConsumerGroup(j.group), kgo.ConsumeTopics(*topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())}
	report := make(map[string]float64)
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		<-j.done
		if j.idle > 0 {
			j.measureIdle(report)
		}
		stop()
	}()
	failOnError(nil, j.run(ctx, *kind))
	pprof.StopCPUProfile()
	if j.idle == 0 {
		report["µs"] = usage.CPU().Seconds() * 1e6 / float64(j.records)
	}
	failOnError(nil, json.NewEncoder(os.Stdout).Encode(report))
}
