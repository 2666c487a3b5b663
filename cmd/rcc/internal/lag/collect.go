package lag

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
)

const (
	maxAttempts = 4
	// retryTimeout is short, because a dead broker delays the rows of the others.
	retryTimeout = 5 * time.Second
)

var (
	errNoSuchGroup = errors.New("the group does not exist, or has no commit or assignment on a topic that you may describe")
	errEarlierLog  = errors.New("the commit has a leader epoch that the partition has not reached; the topic may have been recreated")
)

// selection says what to collect.
type selection struct {
	groups   []string // empty: all that consume the topics
	topics   []string // empty: all that the groups consume
	classify limit

	partitions map[string][]int32 // as in [cli.Selection]
}

// snapshot is what the cluster reported. It does not depend on limits or formats.
type snapshot struct {
	rows []*row // in which every failure is an unknown row
	// hidden says where brokers may have omitted groups or topics for lack of an ACL.
	hidden []*row
}

// collect returns a snapshot, and starts again after transient failures.
func collect(ctx context.Context, leaders *leader.Client, sel selection) snapshot {
	for attempt := 1; ; attempt++ {
		s := collectOnce(ctx, leaders, sel)
		if attempt == maxAttempts || ctx.Err() != nil || !shouldRetry(s.rows) {
			return s
		}
	}
}

// shouldRetry reports whether a topic was recreated, retention overtook a read, or a
// network failure left no group known. kgo sends lookups to a random broker, and gives
// up if it picks a dead one twice.
func shouldRetry(rows []*row) bool {
	var known, network bool
	for _, r := range rows {
		if errors.Is(r.err, leader.ErrRecreated) || errors.Is(r.err, kerr.OffsetOutOfRange) {
			return true
		}
		_, isNetError := errors.AsType[net.Error](r.err)
		network = network || r.Topic == "" && (isNetError || errors.Is(r.err, kerr.UnknownTopicID))
		known = known || r.Group != "" && r.LSO != nil
	}
	return network && !known
}

// collectOnce fetches commits before end offsets, so a commit above the end is not a race.
func collectOnce(ctx context.Context, leaders *leader.Client, sel selection) (s snapshot) {
	groups, err := findGroups(ctx, leaders, sel)
	if err != nil {
		s.rows = append(s.rows, failedRow("", "", err))
	}
	names := slices.Clone(sel.topics)
	for _, g := range groups {
		names = append(names, g.topics...)
	}
	slices.Sort(names)
	topics := leaders.Describe(ctx, slices.Compact(names)...)
	loadStableCommits(ctx, leaders.Kgo, groups, topics)
	var partitions []*leader.Partition
	for _, t := range topics {
		partitions = append(partitions, t.Partitions...)
	}
	leaders.LoadOffsets(ctx, partitions)

	s.hidden = findHidden(ctx, leaders, sel, groups)
	if len(sel.groups) == 0 {
		nobody := &group{topics: unconsumed(sel.topics, groups)}
		if len(nobody.topics) > 0 { // "no group" needs a complete list
			s.rows, s.hidden = append(s.rows, s.hidden...), nil
		}
		s.rows = append(s.rows, nobody.rows(topics)...)
	}
	for _, g := range groups {
		if len(sel.groups) > 0 && len(g.topics) == 0 {
			g.err = cmp.Or(g.err, errNoSuchGroup)
		}
		s.rows = append(s.rows, g.rows(topics)...)
	}
	s.rows = sel.keepPartitions(s.rows, topics)
	if sel.classify > 0 {
		classifyAll(ctx, leaders, topics, s.rows, int64(sel.classify))
	}
	return s
}

// keepPartitions drops the rows of other partitions, and adds one for each selected
// partition that does not exist.
func (sel selection) keepPartitions(rows []*row, topics leader.Topics) []*row {
	selected := cli.Selection{Partitions: sel.partitions}
	rows = slices.DeleteFunc(rows, func(r *row) bool { return r.Partition != nil && !selected.Includes(r.Topic, *r.Partition) })
	for _, name := range sel.topics {
		for _, index := range sel.partitions[name] {
			if topic := topics[name]; topic.Err == nil && topic.Partition(index) == nil {
				r := &row{Topic: name, Partition: &index}
				rows = append(rows, r.fail(fmt.Errorf("the topic has partitions 0 to %d", len(topic.Partitions)-1)))
			}
		}
	}
	return rows
}

// unconsumed returns the topics that none of the groups consumes.
func unconsumed(topics []string, groups []*group) []string {
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		return slices.ContainsFunc(groups, func(g *group) bool { return slices.Contains(g.topics, topic) })
	})
}

func (g *group) rows(topics leader.Topics) (rows []*row) {
	if g.err != nil {
		rows = append(rows, failedRow(g.name, "", g.err))
	}
	for _, name := range g.topics {
		topic := topics[name]
		if topic.Err != nil {
			rows = append(rows, failedRow(g.name, name, topic.Err))
			continue
		}
		for _, p := range topic.Partitions {
			rows = append(rows, g.row(p))
		}
		for index, c := range g.commits[name] {
			if c.offset >= 0 && topic.Partition(index) == nil {
				r := &row{Group: g.name, Topic: name, Partition: &index, Committed: &c.offset}
				rows = append(rows, r.fail(errors.New("the group has a commit, but the topic's metadata lacks the partition")))
			}
		}
	}
	return rows
}

func (g *group) row(p *leader.Partition) *row {
	c := g.commit(p.Topic, p.Index)
	r := &row{Group: g.name, Topic: p.Topic, Partition: &p.Index, PendingCommit: c.pending}
	if c.err == nil && c.offset >= 0 {
		r.Committed = new(c.offset)
	}
	if err := cmp.Or(p.Err, c.err); err != nil {
		return r.fail(err)
	}
	r.LogStart, r.LSO, r.HW, r.HeldBack = &p.LogStart, &p.LSO, &p.HW, new(p.HW-p.LSO)
	r.Readable = new(max(0, p.LSO-max(p.LogStart, c.offset)))
	switch {
	case g.name == "":
		r.Status, r.Readable = noGroup, nil
	case r.Committed == nil:
		r.Status, r.Reason = noCommit, "counted from the log start"
	case p.LeaderEpoch >= 0 && c.leaderEpoch > p.LeaderEpoch: // the leader has just confirmed its epoch
		r.fail(errEarlierLog)
	case c.offset < p.LogStart:
		r.Status, r.Reason = belowLogStart, fmt.Sprintf("offsets below %d were deleted", p.LogStart)
	case c.offset > p.HW:
		r.fail(errors.New("the commit is above the high watermark; the log may have been truncated or recreated"))
	case c.offset > max(p.LSO, p.LogStart): // DeleteRecords inside a batch leaves the LSO below the log start
		r.Status, r.Reason = aboveLSO, "the group uses read_uncommitted or was reset"
	case c.offset >= p.LSO:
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
