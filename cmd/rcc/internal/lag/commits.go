package lag

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/progress"
)

// commit is a group's committed offset on one partition.
type commit struct {
	offset      int64 // -1 if there is none
	leaderEpoch int32
	pending     bool // an open transaction holds a newer one
	err         error
	description string // the metadata, if it is from rcworker's IsolateKeys
}

var errCommitOmitted = cli.WrapRequestError("OffsetFetch", broker.ErrOmitted)

func (g *group) commit(topic string, partition int32) commit {
	if c, ok := g.commits[topic][partition]; ok {
		return c
	}
	return commit{offset: -1}
}

func (g *group) setCommit(topic string, partition int32, c commit) {
	if g.commits[topic] == nil {
		g.commits[topic] = map[int32]commit{}
	}
	g.commits[topic][partition] = c
}

func newCommit(p kmsg.OffsetFetchResponseGroupTopicPartition) commit {
	c := commit{offset: p.Offset, leaderEpoch: p.LeaderEpoch, err: cli.WrapRequestError("OffsetFetch", kerr.ErrorForCode(p.ErrorCode))}
	if p.Metadata != nil && progress.IsDescription(*p.Metadata) {
		c.description = *p.Metadata
	}
	return c
}

// loadCommits fetches all commits, without regard to open transactions. If topics is not
// empty, it keeps only the names of other topics.
func loadCommits(ctx context.Context, client *kgo.Client, groups []*group, topics []string) {
	offsetFetch(nil, func(g *group, fetched []kmsg.OffsetFetchResponseGroupTopic) {
		for _, t := range fetched {
			for _, p := range t.Partitions {
				if len(topics) > 0 && !slices.Contains(topics, t.Topic) {
					g.commits[t.Topic] = nil
					break
				}
				g.setCommit(t.Topic, p.Partition, newCommit(p))
			}
		}
	}).send(ctx, client, groups)
}

// loadStableCommits fetches the commits again as a member does when it starts, which
// reveals those that are pending in a transaction. It names each partition, because a
// request for all omits those whose first commit is pending.
func loadStableCommits(ctx context.Context, client *kgo.Client, groups []*group, topics leader.Topics) {
	requested := func(g *group) (list []kmsg.OffsetFetchRequestGroupTopic) {
		for _, name := range g.topics {
			t := kmsg.OffsetFetchRequestGroupTopic{Topic: name}
			for _, p := range topics[name].Partitions {
				t.TopicID = p.TopicID
				t.Partitions = append(t.Partitions, p.Index)
			}
			if len(t.Partitions) > 0 {
				list = append(list, t)
			}
		}
		return list
	}
	offsetFetch(requested, func(g *group, fetched []kmsg.OffsetFetchResponseGroupTopic) {
		g.applyStable(topics, fetched)
	}).send(ctx, client, slices.DeleteFunc(slices.Clone(groups), func(g *group) bool { return len(requested(g)) == 0 }))

	for _, g := range groups {
		if g.tentative {
			g.topics = slices.DeleteFunc(slices.Clone(g.topics), func(topic string) bool { return !g.hasCommit(topic) })
		}
	}
}

func (g *group) applyStable(topics leader.Topics, fetched []kmsg.OffsetFetchResponseGroupTopic) {
	for _, name := range g.topics {
		for _, p := range topics[name].Partitions {
			c := g.commit(name, p.Index)
			c.err = errCommitOmitted // until the response says otherwise
			g.setCommit(name, p.Index, c)
		}
	}
	for _, t := range fetched {
		for _, p := range t.Partitions {
			c := newCommit(p)
			if p.ErrorCode == kerr.UnstableOffsetCommit.Code {
				c = g.commit(t.Topic, p.Partition)
				c.pending = true
				c.err = nil
			}
			g.setCommit(t.Topic, p.Partition, c)
		}
	}
}

// hasCommit includes a pending commit.
func (g *group) hasCommit(topic string) bool {
	for _, c := range g.commits[topic] {
		if c.pending || c.offset >= 0 {
			return true
		}
	}
	return false
}

// offsetFetch returns a request for the stable offsets of some topics or, if topics is
// nil, for all offsets.
func offsetFetch(
	topics func(*group) []kmsg.OffsetFetchRequestGroupTopic, set func(*group, []kmsg.OffsetFetchResponseGroupTopic),
) groupRequest[*kmsg.OffsetFetchRequest, *kmsg.OffsetFetchResponse] {
	return groupRequest[*kmsg.OffsetFetchRequest, *kmsg.OffsetFetchResponse]{
		name: "OffsetFetch",
		build: func(groups []*group) *kmsg.OffsetFetchRequest {
			req := kmsg.NewPtrOffsetFetchRequest()
			for _, g := range groups {
				rg := kmsg.NewOffsetFetchRequestGroup()
				rg.Group = g.name
				if topics != nil {
					req.RequireStable = true
					rg.Topics = topics(g)
				}
				req.Groups = append(req.Groups, rg)
			}
			return req
		},
		groups: func(req *kmsg.OffsetFetchRequest) []string {
			names := []string{req.Group}
			for _, g := range req.Groups {
				names = append(names, g.Group)
			}
			return names
		},
		apply: func(resp *kmsg.OffsetFetchResponse, update func(string, func(*group) error)) {
			for _, rg := range resp.Groups { // kgo fills Groups at every version
				update(rg.Group, func(g *group) error {
					if err := kerr.ErrorForCode(rg.ErrorCode); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
						return err
					}
					if slices.ContainsFunc(rg.Topics, func(t kmsg.OffsetFetchResponseGroupTopic) bool { return t.Topic == "" }) {
						return kerr.UnknownTopicID // kgo could not resolve it
					}
					set(g, rg.Topics)
					return nil
				})
			}
		},
	}
}
