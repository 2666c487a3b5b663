package lag

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
)

const offsetsTopic = "__consumer_offsets"

type group struct {
	name    string
	commits kadm.OffsetResponses
	topics  []string // the topics to report
	err     error    // why topics may be incomplete
}

// findGroups loads the selected groups. On error, the result may be incomplete.
func findGroups(ctx context.Context, client *kgo.Client, o options) (groups []*group, err error) {
	groups = []*group{{name: o.group}}
	if o.group == "" {
		groups, err = listGroups(ctx, client)
	}
	inParallel(groups, func(g *group) {
		g.err = g.load(ctx, kadm.NewClient(client))
		switch {
		case o.group == "":
			g.topics = slices.DeleteFunc(g.topics, func(topic string) bool { return !slices.Contains(o.topics, topic) })
		case len(g.topics) == 0:
			g.err = cmp.Or(g.err, errors.New("the group does not exist, or has no commit or assignment on a topic that you may describe"))
		case len(o.topics) > 0:
			g.topics = o.topics
		}
	})
	return groups, err
}

func listGroups(ctx context.Context, client *kgo.Client) (groups []*group, err error) {
	listCtx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	listed, err := kadm.NewClient(client).ListGroups(listCtx)
	for name, g := range listed {
		if name != "" && g.ProtocolType != "share" { // share groups have no committed offsets
			groups = append(groups, &group{name: name})
		}
	}
	// No broker lists the groups of an offline coordinator.
	for _, p := range leader.Describe(ctx, client, []string{offsetsTopic})[offsetsTopic].Partitions {
		err = cmp.Or(err, cli.WrapRequestError(offsetsTopic, p.Err))
	}
	return groups, cli.WrapRequestError("listing groups", err)
}

// load fetches the commits, and finds the topics with a commit or assignment. It
// does not require stable offsets, which would wait for open transactions.
func (g *group) load(ctx context.Context, admin *kadm.Client) (err error) {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	g.commits, err = admin.FetchOffsets(ctx, g.name)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return cli.WrapRequestError("OffsetFetch", err)
	}
	if _, ok := g.commits[""]; ok { // kgo could not resolve a topic ID
		return cli.WrapRequestError("OffsetFetch", kerr.UnknownTopicID)
	}
	assigned, err := assignment(ctx, admin, g.name)
	g.topics = cli.Unique(slices.AppendSeq(assigned, maps.Keys(g.commits)))
	return err
}

// assignment returns the assigned topics of a classic or KIP-848 group.
func assignment(ctx context.Context, admin *kadm.Client, name string) ([]string, error) {
	classic, err := admin.DescribeGroups(ctx, name)
	err = cmp.Or(err, classic[name].Err)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, cli.WrapRequestError("DescribeGroups", err)
	}
	// Brokers describe a KIP-848 group as missing, dead, or active without members.
	if g := classic[name]; len(g.Members) > 0 || g.State == "Empty" {
		return g.AssignedPartitions().Topics(), nil
	}
	modern, err := admin.DescribeConsumerGroups(ctx, name)
	err = cmp.Or(err, modern[name].Err)
	if errors.Is(err, kerr.GroupIDNotFound) || errors.Is(err, kerr.UnsupportedVersion) {
		return nil, nil
	}
	assigned := modern.AssignedPartitions().Topics()
	if g := modern[name]; slices.Contains(assigned, "") { // the broker sent only topic IDs
		assigned = g.SubscribedTopics()
	}
	return assigned, cli.WrapRequestError("no classic group of this name; ConsumerGroupDescribe", err)
}
