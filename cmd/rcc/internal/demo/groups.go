package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/rcconsumer"
)

// groupPair holds two single-member consumer groups: one uses rcconsumer, the
// other plain kgo. Both read at read_committed and commit everything that they
// poll.
type groupPair struct {
	cluster            *cluster
	rccGroup, kgoGroup string
	consumer           *rcconsumer.Consumer
	client             *kgo.Client
	kgoLastOffset      int64 // offset of the last record that kgo returned
}

// GroupLag holds the offsets of both groups after they catch up and commit. As
// in Kafka's tools, lag is the high watermark minus the committed offset.
type GroupLag struct {
	Title            string `json:"title"`
	Partition        int32  `json:"partition"`
	HighWatermark    int64  `json:"high_watermark"`
	LastStableOffset int64  `json:"last_stable_offset"`
	Committed        int64  `json:"committed_offset"`
	Lag              int64  `json:"lag"`
	KgoCommitted     int64  `json:"kgo_committed_offset"`
	KgoLag           int64  `json:"kgo_lag"`
}

func (c *cluster) groupNames() (rccGroup, kgoGroup string) {
	return c.topic + "-rcc", c.topic + "-kgo"
}

// openGroups starts both consumers. Joining takes a while on a real cluster, so
// they join in the background while the demo produces.
func (c *cluster) openGroups() (*groupPair, error) {
	c.hasGroups = true
	g := &groupPair{cluster: c, kgoLastOffset: -1}
	g.rccGroup, g.kgoGroup = c.groupNames()
	opts := append([]kgo.Opt{
		kgo.ConsumeTopics(c.topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100 * time.Millisecond),
	}, c.opts...)
	var err error
	if g.consumer, err = rcconsumer.New(append(opts, kgo.ConsumerGroup(g.rccGroup), rcconsumer.ReturnOnProgress())...); err != nil {
		return nil, err
	}
	if g.client, err = kgo.NewClient(append(opts, kgo.ConsumerGroup(g.kgoGroup))...); err != nil {
		g.consumer.Close()
		return nil, err
	}
	return g, nil
}

// measureLag lets both consumers catch up and commit, then fetches their
// committed offsets.
func (g *groupPair) measureLag(ctx context.Context, title string, s *Script) (GroupLag, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeouts*s.timeout)
	defer cancel()
	if err := g.consumeWithRcc(ctx, s.lastStableOffset()); err != nil {
		return GroupLag{}, fmt.Errorf("group %s: %w", g.rccGroup, err)
	}
	if err := g.consumeWithKgo(ctx, s.lastReadable()); err != nil {
		return GroupLag{}, fmt.Errorf("group %s: %w", g.kgoGroup, err)
	}
	row := GroupLag{Title: title, HighWatermark: s.highWatermark, LastStableOffset: s.lastStableOffset()}
	var err error
	if row.Committed, err = g.committed(ctx, g.rccGroup); err == nil {
		row.KgoCommitted, err = g.committed(ctx, g.kgoGroup)
	}
	row.Lag = row.HighWatermark - row.Committed
	row.KgoLag = row.HighWatermark - row.KgoCommitted
	return row, err
}

func (g *groupPair) consumeWithRcc(ctx context.Context, until int64) error {
	for {
		if pos, ok := g.consumer.Position(g.cluster.topic, 0); ok && pos.Next >= until {
			return g.consumer.CommitUncommittedOffsets(ctx)
		}
		if err := g.consumer.PollFetches(ctx).Err(); err != nil {
			return err
		}
	}
}

func (g *groupPair) consumeWithKgo(ctx context.Context, last int64) error {
	for g.kgoLastOffset < last {
		fetches := g.client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) { g.kgoLastOffset = r.Offset })
	}
	return g.client.CommitUncommittedOffsets(ctx)
}

func (g *groupPair) committed(ctx context.Context, group string) (int64, error) {
	offsets, err := g.cluster.admin.FetchOffsets(ctx, group)
	if err != nil {
		return 0, fmt.Errorf("fetching offsets of group %s: %w", group, cli.UnwrapAuthError(err))
	}
	o, ok := offsets.Lookup(g.cluster.topic, 0)
	if !ok {
		return 0, fmt.Errorf("group %s has no committed offset", group)
	}
	return o.At, o.Err
}

func (g *groupPair) close() {
	g.consumer.Close()
	g.client.Close()
}

func (c *cluster) deleteGroups(ctx context.Context) error {
	if !c.hasGroups {
		return nil
	}
	rccGroup, kgoGroup := c.groupNames()
	deleted, failed := c.admin.DeleteGroups(ctx, rccGroup, kgoGroup)
	var errs []error
	for _, group := range []string{rccGroup, kgoGroup} {
		err := failed
		if d, ok := deleted[group]; ok {
			err = d.Err
		}
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			errs = append(errs, fmt.Errorf("failed to delete group %s: %w", group, cli.UnwrapAuthError(err)))
		}
	}
	return errors.Join(errs...)
}
