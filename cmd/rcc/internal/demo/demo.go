// Package demo implements rcc demo, which writes sample transactions and shows
// how a read_committed consumer reads them.
package demo

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/picture"
	"example.com/readcommitted/rcconsumer"
)

const demoHelp = `Write committed, aborted and open transactions to one partition, draw the log,
and read it at read_committed before and after the open transaction commits. The
demo fails if the consumed records differ from the expected ones. It also compares
the committed offsets and lag of two consumer groups: one uses this project's
consumer, the other a plain kgo client.

# The demo
By default the demo starts an in-process broker and needs no installation. With
-b, or bootstrap.servers in -X or -F, it runs on that cluster, where it creates a
topic and two groups and deletes them afterwards. RCC_BROKERS is ignored, so that
the demo never writes to a cluster by accident.

# With --serve
rcc instead keeps an in-process broker on loopback until Ctrl-C, for
other commands and programs to use. It writes committed, aborted and open
transactions to the topic orders, and prints commands to try. Each partition keeps
its last 4 MiB, in memory. Up to 32 other topics are created at their first use.
-b, -X and -F are errors with --serve.

The topics orders, orders.dead and enriched have 3 partitions each. The
producer checkout writes 4 transactions a second, of 2 records each, and aborts
every fifth. The producer loader writes one a minute, first after 15 s, which
holds back orders/0 for 15 s; it aborts every second one. A record has its
account as the key, and a value such as
{"id":7,"account":"acct-6","cents":3050}. Those that will be aborted also have
"aborted":true.

The broker is franz-go's kfake, not Kafka. It reports a finished transaction's
state as Empty, so "rcc txn terminate" cannot confirm an abort, and it applies
fetch.max.bytes to each partition of a response.

4 MiB is 2 hours of orders. With all three topics full, the process takes about
300 MiB. Nothing is compacted. A restart begins with new topics, no groups, and
order 1. Ctrl-C exits with 0, and a port in use is an error.`

// readTimeouts is the number of request timeouts that a consumer may take to catch up.
const readTimeouts = 3

// Steps is the demo's script. The loader's transaction stays open and holds back
// all later records.
var Steps = []Step{
	{"plain", Send, 4},
	{"orders", Send, 5},
	{"orders", Commit, 0},
	{"billing", Send, 4},
	{"billing", Abort, 0},
	{"orders", Send, 3},
	{"billing", Send, 3},
	{"orders", Send, 2},
	{"billing", Send, 3},
	{"orders", Commit, 0},
	{"billing", Abort, 0},
	// The first lag measurement happens here, while the log ends in aborted
	// records.
	{"plain", Send, 2},
	{"loader", Send, 6},
	{"audit", Send, 3},
	{"audit", Commit, 0},
	{"plain", Send, 3},
}

// abortedTailSteps is the number of [Steps] before the first lag measurement.
const abortedTailSteps = 11

type options struct {
	keep, serve bool
	port        int
}

// NewCommand returns the rcc demo command.
func NewCommand(a *cli.App) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:     "demo",
		Short:   "demonstrate read_committed; needs no cluster",
		Long:    demoHelp,
		Example: "  rcc demo\n  rcc demo --serve\n  rcc demo -b kafka-1:9092",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				if err := cli.RejectBareProperty(args[0]); err != nil {
					return err
				}
				return &cli.UsageError{Err: fmt.Errorf("unexpected argument %q", args[0])}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.serve {
				return serve(cmd.Context(), a, o)
			}
			if cmd.Flags().Changed("port") {
				return &cli.UsageError{Err: errors.New("--port needs --serve")}
			}
			if _, err := cli.StatedOutcomes(); err != nil {
				return err
			}
			return runDemo(cmd.Context(), a, o.keep)
		},
	}
	cmd.Flags().BoolVar(&o.keep, "keep", false, "keep the topic and groups created on the cluster (with -b)")
	cmd.Flags().BoolVar(&o.serve, "serve", false, "run a broker with sample transactions until Ctrl-C")
	cmd.Flags().IntVar(&o.port, "port", defaultPort, "with --serve, listen on `PORT` of 127.0.0.1; 0 takes a free one")
	return cmd
}

func runDemo(ctx context.Context, a *cli.App, keep bool) (err error) {
	c, err := openCluster(ctx, a, keep)
	if err != nil {
		return err
	}
	defer func() {
		closeErr := c.close(ctx)
		if closeErr == nil || err == nil {
			err = errors.Join(err, closeErr)
			return
		}
		a.Warnf("%s", cli.OneLine(closeErr.Error())) // the first error determines the exit code
	}()
	a.Announce("reading at read_committed: %s/0 from 0%s", c.topic, c.description())
	d := &demo{
		app: a, cluster: c,
		script: NewScript(c.topic, c.prefix, c.admin, c.opts),
	}
	d.script.timeout = c.timeout
	defer func() {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.timeout)
		defer cancel()
		d.script.Close(cleanupCtx)
	}()
	if d.groups, err = c.openGroups(); err != nil {
		return err
	}
	defer d.groups.close()
	return d.run(ctx)
}

// demo holds the producers and consumers of one run.
type demo struct {
	app         *cli.App
	cluster     *cluster
	script      *Script
	committed   *reader
	uncommitted *reader
	groups      *groupPair
	lags        []GroupLag
	prevStats   rcconsumer.PartitionStats // read_committed statistics after the previous stage
}

func (d *demo) run(ctx context.Context) error {
	if err := d.script.Run(ctx, Steps[:abortedTailSteps]...); err != nil {
		return err
	}
	if err := d.recordLag(ctx, "after billing aborted"); err != nil {
		return err
	}
	if err := d.script.Run(ctx, Steps[abortedTailSteps:]...); err != nil {
		return err
	}
	var err error
	if d.committed, err = d.newReader(nil); err != nil {
		return err
	}
	defer d.committed.consumer.Close()
	if d.uncommitted, err = d.newReader([]kgo.Opt{rcconsumer.ReadUncommitted(), kgo.KeepControlRecords()}); err != nil {
		return err
	}
	defer d.uncommitted.consumer.Close()

	report := Report{Schema: reportSchema, Topic: d.cluster.topic}
	if err := d.readStages(ctx, &report); err != nil {
		return err
	}
	report.finish(d)
	if err := printReport(d.app, report); err != nil {
		return err
	}
	if len(report.Differences) > 0 {
		return fmt.Errorf("%s between the expected and the actual results", cli.Plural(int64(len(report.Differences)), "difference"))
	}
	return nil
}

// readStages reads while the loader's transaction is open, commits it, and reads
// the rest.
func (d *demo) readStages(ctx context.Context, report *Report) error {
	before, err := d.stage(ctx, "while loader's transaction is open")
	if err != nil {
		return err
	}
	report.Timeline = d.timeline(before)
	if err := d.recordLag(ctx, "while loader is open"); err != nil {
		return err
	}
	if err := d.script.Run(ctx, Step{"loader", Commit, 0}); err != nil {
		return err
	}
	after, err := d.stage(ctx, "after loader committed")
	if err != nil {
		return err
	}
	if err := d.recordLag(ctx, "after loader committed"); err != nil {
		return err
	}
	report.Stages = []Stage{before, after}
	report.Groups = d.lags
	return nil
}

// recordLag adds a row to the lag table.
func (d *demo) recordLag(ctx context.Context, title string) error {
	row, err := d.groups.measureLag(ctx, title, d.script)
	if ctx.Err() != nil {
		return cli.ErrInterrupted
	}
	d.lags = append(d.lags, row)
	return err
}

// stage advances the read_committed consumer to the LSO and the read_uncommitted
// consumer to the high watermark.
func (d *demo) stage(ctx context.Context, title string) (Stage, error) {
	stable := d.script.lastStableOffset()
	high := d.script.highWatermark
	if _, err := d.uncommitted.readTo(ctx, d.cluster.topic, high, high); err != nil {
		return Stage{}, err
	}
	records, err := d.committed.readTo(ctx, d.cluster.topic, stable, high)
	if err != nil {
		return Stage{}, err
	}
	pos, _ := d.committed.consumer.Position(d.cluster.topic, 0)
	stats := d.committed.consumer.Stats()[d.cluster.topic][0]
	before := d.prevStats
	d.prevStats = stats
	return newStage(title, records, pos, before, stats), nil
}

// timeline builds the log diagram from the read_uncommitted consumer's records.
func (d *demo) timeline(s Stage) picture.Timeline {
	b := picture.NewBuilder(d.cluster.topic, 0, 0)
	for name, client := range d.script.clients {
		if id, _, err := client.ProducerID(context.Background()); err == nil && name != PlainProducer {
			b.Name(id, name)
		}
	}
	for _, r := range d.uncommitted.records {
		if !r.Attrs.IsControl() {
			b.Record(r.Offset, r.ProducerID, r.Attrs.IsTransactional())
			continue
		}
		var key kmsg.ControlRecordKey
		if err := key.ReadFrom(r.Key); err == nil {
			b.Marker(r.Offset, r.ProducerID, int16(key.Type))
		}
	}
	return b.Timeline(s.HighWatermark,
		picture.Mark{Name: "next", Offset: s.Next},
		picture.Mark{Name: "last stable offset", Offset: s.LastStableOffset},
		picture.Mark{Name: "high watermark", Offset: s.HighWatermark},
	)
}

// reader is a consumer and the records that it has returned.
type reader struct {
	consumer *rcconsumer.Consumer
	records  []*kgo.Record
}

func (d *demo) newReader(opts []kgo.Opt) (*reader, error) {
	opts = append(opts, d.cluster.opts...)
	opts = append(opts,
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{d.cluster.topic: {0: kgo.NewOffset().At(0)}}),
		rcconsumer.ReturnOnProgress(),
	)
	consumer, err := rcconsumer.New(opts...)
	if err != nil {
		return nil, err
	}
	return &reader{consumer: consumer}, nil
}

// readTo polls until the position reaches offset and the known high watermark
// reaches high. It returns the new records.
func (r *reader) readTo(ctx context.Context, topic string, offset, high int64) ([]*kgo.Record, error) {
	first := len(r.records)
	readCtx, cancel := context.WithTimeout(ctx, readTimeouts*cli.Timeout(r.consumer.Kgo()))
	defer cancel()
	for {
		pos, ok := r.consumer.Position(topic, 0)
		if ok && pos.Next >= offset && pos.HighWatermark >= high {
			return r.records[first:], nil
		}
		fetches := r.consumer.PollFetches(readCtx)
		r.records = append(r.records, fetches.Records()...)
		if ctx.Err() != nil {
			return nil, cli.ErrInterrupted
		}
		for _, e := range fetches.Errors() {
			return nil, fmt.Errorf("reading %s/0 at offset %d, until %d: %w", topic, pos.Next, offset, e.Err)
		}
	}
}
