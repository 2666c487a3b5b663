package exporter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/lag"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/txns"
)

// exporter collects at intervals, and keeps the latest result for scrapes.
type exporter struct {
	options
	app      *cli.App
	registry *prometheus.Registry // of the metrics that outlast a collection
	latest   atomic.Pointer[page]

	collections, errors, fetchedBytes prometheus.Counter

	// Used only by the collecting goroutine:
	groupLag  *lag.Collector // nil until a broker has responded
	blocks    blockTracker
	reloading reloadState
	logged    string // the latest problem
}

func newExporter(a *cli.App, o options) (*exporter, error) {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	e := &exporter{
		options: o, app: a, registry: prometheus.NewRegistry(),
		collections:  counter("rcc_exporter_collections_total", "Finished collections."),
		errors:       counter("rcc_exporter_errors_total", "Collections in which a request failed or a row was unknown."),
		fetchedBytes: counter("rcc_exporter_fetched_bytes_total", "Bytes of records that collections have read."),
	}
	e.registry.MustRegister(e.collections, e.errors, e.fetchedBytes, newBuildInfo(o.version), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return e, e.store(nil, false)
}

// collection is the result of one round of requests.
type collection struct {
	lag.Snapshot
	partitions []partitionState
	// failures lists the rows, topics and partitions that are unknown.
	failures []string
	// inspectionErr is why blocking transactions have no verdict.
	inspectionErr error
	began, ended  time.Time
	expired       bool // --timeout ended it
}

// run collects until ctx ends. It fails only if the first connection is refused for a
// reason that waiting cannot mend, such as a wrong password.
func (e *exporter) run(ctx context.Context, seeds []string) error {
	defer e.disconnect()
	for ctx.Err() == nil {
		e.reload(ctx, seeds)
		c := collection{began: time.Now()}
		if e.groupLag == nil {
			client, err := e.dial(ctx, seeds)
			switch {
			case err == nil:
				e.connect(client)
			case ctx.Err() == nil && isPermanent(err):
				return err
			default:
				c.failures = []string{err.Error()}
			}
		}
		if e.groupLag != nil {
			e.collect(ctx, &c)
		}
		if ctx.Err() != nil {
			break
		}
		if err := e.publish(&c); err != nil {
			return err
		}
		contexts.Sleep(ctx, max(minInterval, e.interval-time.Since(c.began)))
	}
	return nil
}

// dial returns a client that logs its failures to connect. Those of dial itself are the caller's.
func (e *exporter) dial(ctx context.Context, seeds []string) (*kgo.Client, error) {
	log := &connectLog{app: e.app}
	client, err := e.app.Dial(ctx, seeds, append(lag.ClientOptions(e.app, "exporter", seeds), kgo.WithHooks(log)))
	log.enabled.Store(err == nil)
	return client, err
}

func isPermanent(err error) bool {
	_, usage := errors.AsType[*cli.UsageError](err)
	return usage || cli.IsSASLError(err) || broker.IsTLS(err)
}

func (e *exporter) connect(client *kgo.Client) {
	sel := lag.Selection{Groups: e.groups.Names, MatchTopic: e.selectsTopic, Classify: e.classify}
	sel.ReadBudget = int64(math.Ceil(e.readBudget * 1e6))
	if !e.groups.OnlyNames() {
		sel.MatchGroup = e.selectsGroup
	}
	e.groupLag = lag.NewCollector(e.app, client, sel)
	e.blocks.inspector = txns.Inspector{Client: client, RequestTimeout: e.app.Config.RequestTimeout, AssumeAllIDsVisible: e.assumeIDsVisible}
}

func (e *exporter) disconnect() {
	if e.groupLag != nil {
		e.groupLag.Leaders.Kgo.Close()
	}
}

func (e *exporter) collect(ctx context.Context, c *collection) {
	ctx, cancel := context.WithTimeout(ctx, e.timeout)
	defer cancel()
	watched, err := e.watchedTopics(ctx)
	if err != nil {
		c.failures = append(c.failures, "listing topics: "+err.Error())
	}
	c.Snapshot = e.groupLag.Collect(ctx, watched...)
	consumed := map[string]bool{}
	for _, r := range c.Rows {
		consumed[r.Topic] = true
		if r.Err() != nil {
			c.failures = append(c.failures, r.Describe())
		}
	}
	for name, topic := range c.Topics {
		if topic.Err != nil && !consumed[name] {
			c.failures = append(c.failures, name+": "+topic.Err.Error())
		}
		for _, p := range topic.Partitions {
			if p.Err != nil && !consumed[name] {
				c.failures = append(c.failures, p.String()+": "+p.Err.Error())
			}
		}
	}
	for _, r := range c.Hidden {
		if !r.Denied() {
			c.failures = append(c.failures, r.Describe())
		}
	}
	c.Hidden = slices.DeleteFunc(c.Hidden, func(r *lag.Row) bool { return !r.Denied() })
	if e.topics.OnlyNames() && !slices.ContainsFunc(watched, func(name string) bool { return c.Topics[name].Err != nil }) {
		c.Hidden = slices.DeleteFunc(c.Hidden, func(r *lag.Row) bool { return r.Group != "" }) // no selected topic is hidden
	}
	c.partitions, c.inspectionErr = e.blocks.update(ctx, c.Topics, len(c.failures) > 0)
	c.expired = cli.IsTimeout(ctx.Err())
}

// watchedTopics returns the topics to check for blocking transactions, besides those of
// the groups. If only groups are selected, that is the topic of their commits.
func (e *exporter) watchedTopics(ctx context.Context) ([]string, error) {
	if e.topics.OnlyNames() {
		return e.topics.Names, nil
	}
	listed, err := e.groupLag.Leaders.ListTopics(ctx)
	onlyGroups := e.topics.Empty() && !e.groups.Empty()
	listed = slices.DeleteFunc(listed, func(name string) bool {
		return !e.selectsTopic(name) || onlyGroups && name != leader.OffsetsTopic
	})
	return append(listed, e.topics.Names...), err
}

// publish replaces the metrics that scrapes get.
func (e *exporter) publish(c *collection) error {
	c.ended = time.Now()
	if len(c.failures) > 0 || c.inspectionErr != nil || c.ProbeErr != nil {
		e.errors.Inc()
	}
	e.collections.Inc()
	e.fetchedBytes.Add(float64(c.FetchedBytes))
	e.logProblem(c)
	return e.store(c.families(e.byTopic), c.hasData())
}

func (e *exporter) store(families []family, hasData bool) error {
	p, err := render(e.registry, families)
	if err != nil {
		return fmt.Errorf("encoding metrics: %w", err)
	}
	p.hasData = hasData
	e.latest.Store(p)
	return nil
}

// logProblem prints the first problem of a collection if it is new.
func (e *exporter) logProblem(c *collection) {
	var problem string
	switch {
	case len(c.failures) > 0:
		problem = fmt.Sprintf("%s, such as %s", cli.Plural(int64(len(c.failures)), "unknown row"), slices.Min(c.failures))
	case c.inspectionErr != nil:
		problem = "inspecting transactions: " + c.inspectionErr.Error()
	case c.ProbeErr != nil:
		problem = "estimated ages may be too low, because a lookup by time failed: " + c.ProbeErr.Error()
	case len(c.Hidden) > 0:
		problem = slices.MinFunc(c.Hidden, func(a, b *lag.Row) int { return cmp.Compare(a.Group, b.Group) }).Describe()
	}
	switch timedOut := e.app.TakeTimeout(); {
	case problem == "":
	case c.expired:
		problem += fmt.Sprintf("; the collection timed out after %s, which --timeout raises", e.timeout)
	case timedOut:
		problem += "; " + cli.TimeoutHint
	}
	if problem != e.logged {
		e.app.Warnf("%s %s", c.ended.UTC().Format(time.RFC3339), cmp.Or(cli.OneLine(problem), "everything is known again"))
	}
	e.logged = problem
}
