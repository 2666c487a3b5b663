package lag

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/progress"
)

const (
	maxAttempts = 4
	// retryTimeout is short, because a dead broker delays the rows of the others.
	retryTimeout = 5 * time.Second
	// responseTimeout leaves time to retry on another broker if one hangs.
	responseTimeout = 4 * time.Second
)

var (
	errNoSuchGroup = errors.New("the group does not exist, is a share group, or has no commit or assignment on a topic that you may describe")
	errEarlierLog  = errors.New("the commit has a leader epoch that the partition has not reached; the topic may have been recreated")
)

// DefaultClassify is the default of Selection.Classify.
const DefaultClassify = 10_000

// Selection says what to collect.
type Selection struct {
	// Groups are reported even if they are missing. If there are none, or MatchGroup is set,
	// the cluster's groups are listed.
	Groups     []string
	MatchGroup func(string) bool // filters the listed groups; may be nil
	Topics     []string          // empty: all that the groups consume
	MatchTopic func(string) bool // filters the topics that the groups consume; may be nil
	// Classify is the number of offsets to search for a deliverable record.
	Classify Limit
	// ReadBudget, unless 0, makes the collector a monitor that runs for long. It then fetches about
	// this many bytes per collection, and only where the result depends on them. The other ages are
	// estimates, and a group without a commit has only the lag that has arisen since.
	ReadBudget int64

	partitions  map[string][]int32 // as in [cli.Selection]
	heldBackAge bool               // read the first held-back record too
}

func (sel Selection) monitors() bool { return sel.ReadBudget > 0 }

func (sel Selection) listsGroups() bool { return len(sel.Groups) == 0 || sel.MatchGroup != nil }

// Snapshot is the state that the cluster reported. It does not depend on limits or formats.
type Snapshot struct {
	Rows   []*Row // in which every failure is an unknown row
	Groups map[string]Membership
	// Hidden says where brokers may have omitted groups or topics for lack of an ACL.
	Hidden []*Row
	// Topics has the end offsets of the rows' topics and of the watched ones.
	Topics leader.Topics
	// Uncovered has the type of each listed group whose lag the collector cannot tell.
	Uncovered map[string]string
	// FetchedBytes is the size of the records that were read. Deferred is the number of positions
	// whose read must wait for a later collection.
	FetchedBytes int64
	Deferred     int
	// ProbeErr is a failure of ListOffsets by time. It leaves the rows known, but estimates may be too low.
	ProbeErr error
}

// Collector takes snapshots. It does not read the same offsets again while a commit stands
// still. It is not safe for concurrent use.
type Collector struct {
	Selection
	Leaders *leader.Client

	replicaFetchBytes int // 0 is Kafka's default

	memory     memory
	fetched    int64    // bytes, in all attempts of the current collection
	overBudget bool     // the previous collection left reads undone
	known      []string // the groups that existed in the previous snapshot
}

// NewCollector returns a collector. client needs [ClientOptions].
func NewCollector(a *cli.App, client *kgo.Client, sel Selection) *Collector {
	return &Collector{
		Selection: sel, Leaders: &leader.Client{Kgo: client, RetryTimeout: retryTimeout, MaxPartitionBytes: a.Config.MaxPartitionBytes},
		replicaFetchBytes: int(a.Config.ReplicaFetchBytes),
	}
}

// ClientOptions returns the options of a collector's client.
func ClientOptions(a *cli.App, command string, seeds []string) []kgo.Opt {
	return append([]kgo.Opt{kgo.RequestTimeoutOverhead(responseTimeout)}, a.ClientOptions(command, seeds)...)
}

// Collect returns a snapshot, and starts again after transient failures. It loads the end
// offsets of the watched topics even if no group consumes them.
func (c *Collector) Collect(ctx context.Context, watched ...string) Snapshot {
	c.fetched = 0
	for attempt := 1; ; attempt++ {
		s := c.collectOnce(ctx, watched)
		s.FetchedBytes = c.fetched
		if attempt == maxAttempts || ctx.Err() != nil || !shouldRetry(s.Rows) {
			return s
		}
	}
}

// shouldRetry reports whether a topic was recreated, retention overtook a read, or a
// network failure left no group known. kgo sends lookups to a random broker, and gives
// up if it picks a dead one twice.
func shouldRetry(rows []*Row) bool {
	var known, network bool
	for _, r := range rows {
		if errors.Is(r.err, leader.ErrRecreated) || errors.Is(r.err, kerr.OffsetOutOfRange) {
			return true
		}
		_, isNetError := errors.AsType[net.Error](r.err)
		lookupFailed := r.Topic == "" && (isNetError || errors.Is(r.err, kerr.UnknownTopicID))
		network = network || lookupFailed
		known = known || r.Group != "" && r.LSO != nil
	}
	return network && !known
}

// collectOnce fetches commits before end offsets, so a commit above the end is not a race.
func (c *Collector) collectOnce(ctx context.Context, watched []string) (s Snapshot) {
	leaders, sel := c.Leaders, c.Selection
	groups, listed, err := findGroups(ctx, leaders, sel, c.known)
	if err != nil {
		s.Rows = append(s.Rows, failedRow("", "", err))
	}
	names := slices.Concat(sel.Topics, watched)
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
	s.Topics = topics
	s.Groups = make(map[string]Membership, len(groups))

	s.Hidden = findHidden(ctx, leaders, sel, listed, groups)
	if len(sel.Groups) == 0 {
		nobody := &group{topics: unconsumed(sel.Topics, groups)}
		if len(nobody.topics) > 0 { // "no group" needs a complete list
			s.Rows = append(s.Rows, s.Hidden...)
			s.Hidden = nil
		}
		for _, r := range nobody.rows(topics) {
			if err != nil && r.Status == noGroup {
				r.fail(err)
			}
			s.Rows = append(s.Rows, r)
		}
	}
	for _, g := range groups {
		if slices.Contains(sel.Groups, g.name) && len(g.topics) == 0 && !g.filtered {
			g.err = cmp.Or(g.err, errNoSuchGroup)
		}
		if g.membership.State != "" {
			s.Groups[g.name] = g.membership
		}
		s.Rows = append(s.Rows, g.rows(topics)...)
	}
	s.Uncovered = uncovered(listed.types, groups)
	c.known = slices.Collect(maps.Keys(s.Groups))
	s.Rows = sel.keepPartitions(s.Rows, topics)
	c.classify(ctx, &s)
	if sel.heldBackAge {
		loadHeldBackAges(ctx, leaders, topics, s.Rows)
	}
	return s
}

// uncovered returns the share groups, which have no commits, and the Streams groups (KIP-1071)
// whose assignment is not known, or that have neither a task nor a commit.
func uncovered(types map[string]string, groups []*group) map[string]string {
	for _, g := range groups {
		hasCommits := len(g.commits) > 0 && (!g.tentative || len(g.topics) > 0) // a tentative group has placeholders
		if g.assigned != nil && (hasCommits || len(g.assignedTopics) > 0) {
			delete(types, g.name)
		}
	}
	return types
}

// keepPartitions drops the rows of other partitions, and adds one for each selected
// partition that does not exist.
func (sel Selection) keepPartitions(rows []*Row, topics leader.Topics) []*Row {
	selected := cli.Selection{Partitions: sel.partitions}
	rows = slices.DeleteFunc(rows, func(r *Row) bool { return r.Partition != nil && !selected.Includes(r.Topic, *r.Partition) })
	for _, name := range sel.Topics {
		for _, index := range sel.partitions[name] {
			if topic := topics[name]; topic.Err == nil && topic.Partition(index) == nil {
				r := &Row{Topic: name, Partition: &index}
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

func (g *group) rows(topics leader.Topics) (rows []*Row) {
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
				r := &Row{Group: g.name, Topic: name, Partition: &index, Committed: &c.offset}
				rows = append(rows, r.fail(errors.New("the group has a commit, but the topic's metadata lacks the partition")))
			}
		}
	}
	return rows
}

func (g *group) row(p *leader.Partition) *Row {
	c := g.commit(p.Topic, p.Index)
	r := &Row{Group: g.name, Topic: p.Topic, Partition: &p.Index, PendingCommit: c.pending, CommitKnown: c.err == nil, Assigned: g.isAssigned(p)}
	if c.err == nil && c.offset >= 0 {
		r.Committed = new(c.offset)
	}
	if err := cmp.Or(p.Err, c.err); err != nil {
		return r.fail(err)
	}
	r.LogStart = &p.LogStart
	r.LSO = &p.LSO
	r.HW = &p.HW
	r.HeldBack = new(p.HW - p.LSO)
	r.Readable = new(max(0, p.LSO-max(p.LogStart, c.offset)))
	switch {
	case g.name == "":
		r.Status = noGroup
		r.Readable = nil
	case r.Committed == nil:
		r.Status = noCommit
		r.Reason = "counted from the log start"
	case p.LeaderEpoch >= 0 && c.leaderEpoch > p.LeaderEpoch: // the leader has just confirmed its epoch
		r.fail(errEarlierLog)
	case c.offset < p.LogStart:
		r.Status = belowLogStart
		r.Reason = fmt.Sprintf("offsets below %d were deleted", p.LogStart)
	case c.offset > p.HW:
		r.fail(errors.New("the commit is above the high watermark; the log may have been truncated or recreated"))
	case c.offset > max(p.LSO, p.LogStart): // DeleteRecords inside a batch leaves the LSO below the log start
		r.Status = aboveLSO
		r.Reason = "the group uses read_uncommitted or was reset; counted to the high watermark"
		*r.Readable = p.HW - c.offset
	case c.offset >= p.LSO:
		r.Status = r.statusAtLSO()
	default:
		r.Status = unclassified
	}
	if r.Readable != nil && *r.Readable == 0 {
		r.Seconds = new(0.0)
	}
	if sum, ok := progress.Decode(c.description, c.offset).Summarize(p.TopicID, p.LeaderEpoch, p.LogStart, p.LSO); ok && r.Readable != nil {
		r.Described = new(sum.Offsets)
		r.UnfinishedKeys = new(sum.Keys)
		r.describedEnd = sum.End
	}
	return r
}

// statusAtLSO returns the status of a row that has nothing to read.
func (r *Row) statusAtLSO() status {
	if *r.HeldBack > 0 {
		return heldBack
	}
	return caughtUp
}
