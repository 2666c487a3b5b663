package lag

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
)

const maxAttempts = 4

// measure returns a report, and tries again after transient failures.
func measure(ctx context.Context, client *kgo.Client, o options) report {
	for attempt := 1; ; attempt++ {
		rows := sample(ctx, client, o)
		if attempt == maxAttempts || ctx.Err() != nil || !shouldRetry(rows) {
			return newReport(rows, o.maxReadable)
		}
	}
}

// shouldRetry reports whether a leader moved, or a network failure left no lag
// known. kgo sends lookups to a random broker, and gives up if it picks a dead
// one twice.
func shouldRetry(rows []*row) bool {
	var known, network bool
	for _, r := range rows {
		if errors.Is(r.err, kerr.NotLeaderForPartition) {
			return true
		}
		_, isNetError := errors.AsType[net.Error](r.err)
		network = network || isNetError || errors.Is(r.err, kerr.UnknownTopicID)
		known = known || r.Group != "" && r.LSO != nil
	}
	return network && !known
}

// sample returns rows in which every failure is an unknown row. It fetches
// commits before end offsets, so a commit above the end is not a race.
func sample(ctx context.Context, client *kgo.Client, o options) (rows []*row) {
	groups, err := findGroups(ctx, client, o)
	if err != nil {
		rows = append(rows, failedRow("", "", err))
	}
	var names []string
	for _, g := range groups {
		names = append(names, g.topics...)
	}
	nobody := unconsumed(o, names)
	ts := leader.Describe(ctx, client, cli.Unique(append(names, nobody.topics...)))
	ts.LoadOffsets(ctx, client)
	for _, g := range append(groups, nobody) {
		rows = append(rows, g.rows(ts)...)
	}
	if o.classify > 0 {
		classifyAll(ctx, client, ts, rows, int64(o.classify))
	}
	return rows
}

// unconsumed returns a nameless group with the selected topics that no group
// consumes.
func unconsumed(o options, consumed []string) *group {
	g := &group{}
	if o.group == "" {
		g.topics = slices.DeleteFunc(slices.Clone(o.topics), func(topic string) bool { return slices.Contains(consumed, topic) })
	}
	if len(g.topics) > 0 && o.maxReadable != off {
		g.err = errors.New("cannot check --max-readable for a topic without a group")
	}
	return g
}

func (g *group) rows(ts leader.Topics) (rows []*row) {
	if g.err != nil {
		rows = append(rows, failedRow(g.name, "", g.err))
	}
	for _, name := range g.topics {
		if err := ts[name].Err; err != nil {
			rows = append(rows, failedRow(g.name, name, err))
			continue
		}
		for _, p := range ts[name].Partitions {
			rows = append(rows, g.row(p))
		}
	}
	return rows
}

func (g *group) row(p *leader.Partition) *row {
	r := &row{Group: g.name, Topic: p.Topic, Partition: &p.Index}
	commit, ok := g.commits.Lookup(p.Topic, p.Index)
	if ok && commit.Err == nil && commit.At >= 0 {
		r.Committed = &commit.At
	}
	if err := cmp.Or(p.Err, cli.WrapRequestError("OffsetFetch", commit.Err)); err != nil {
		return r.fail(err)
	}
	r.LogStart, r.LSO, r.HW, r.HeldBack = &p.LogStart, &p.LSO, &p.HW, new(p.HW-p.LSO)
	r.Readable = new(max(0, p.LSO-max(p.LogStart, commit.At)))
	switch {
	case g.name == "":
		r.Status, r.Readable = noGroup, nil
	case r.Committed == nil:
		r.Status, r.Reason = noCommit, "counted from the log start"
	case commit.At < p.LogStart:
		r.Status, r.Reason = belowLogStart, fmt.Sprintf("offsets below %d were deleted", p.LogStart)
	case commit.At > p.HW:
		r.fail(errors.New("the commit is above the high watermark; the log may have been truncated or recreated"))
	case commit.At > max(p.LSO, p.LogStart): // DeleteRecords inside a batch leaves the LSO below the log start
		r.Status, r.Reason = aboveLSO, "the group uses read_uncommitted or was reset"
	case commit.At >= p.LSO:
		r.Status = r.statusAtLSO()
	default:
		r.Status = unclassified
	}
	return r
}

// statusAtLSO returns the status of a row that has nothing to read.
func (r *row) statusAtLSO() status {
	if *r.HeldBack > 0 {
		return heldBack
	}
	return caughtUp
}

// inParallel calls f for every item, eight at a time.
func inParallel[T any](items []T, f func(T)) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, 8)
	for _, item := range items {
		slots <- struct{}{}
		wg.Go(func() {
			f(item)
			<-slots
		})
	}
	wg.Wait()
}
