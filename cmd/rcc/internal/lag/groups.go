package lag

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
)

const (
	groupsPerRequest = 50
	parallelRequests = 4
)

type group struct {
	name     string
	commits  map[string]map[int32]commit // by topic and partition
	topics   []string                    // the topics to report
	filtered bool                        // Selection.MatchTopic rejected some topics

	coordinator    int32 // the broker of the latest response
	membership     Membership
	assignedTopics []string
	assigned       map[assignedPartition]bool // nil if the assignment is not known

	// tentative means that the group has no commit or assignment at all. Its topics are
	// reported only if a first commit is pending on them.
	tentative bool
	err       error // why topics may be incomplete
}

// findGroups loads the selected groups, and the known ones in case a listing omits them. It also
// returns the listing, with the types of the selected groups only. On error, the result may be incomplete.
func findGroups(ctx context.Context, leaders *leader.Client, sel Selection, known []string) (groups []*group, listed listing, err error) {
	if sel.listsGroups() {
		listed, err = listGroups(ctx, leaders)
		maps.DeleteFunc(listed.types, func(name, _ string) bool { return sel.MatchGroup != nil && !sel.MatchGroup(name) })
	}
	names := cli.Unique(slices.Concat(sel.Groups, known, keep(listed.names, sel.MatchGroup)))
	for _, name := range names {
		groups = append(groups, &group{name: name, commits: map[string]map[int32]commit{}})
	}
	loadCommits(ctx, leaders.Kgo, groups, sel.Topics)
	loadAssignments(ctx, leaders.Kgo, groups)
	for _, g := range groups {
		g.topics = cli.Unique(slices.AppendSeq(slices.Clone(g.assignedTopics), maps.Keys(g.commits)))
		switch {
		case len(g.topics) == 0 && g.err == nil:
			g.topics = sel.Topics
			g.tentative = true
		case len(sel.Topics) == 0:
			consumed := len(g.topics)
			g.topics = keep(g.topics, sel.MatchTopic)
			g.filtered = len(g.topics) < consumed
		case len(sel.Groups) == 0:
			g.topics = slices.DeleteFunc(g.topics, func(topic string) bool { return !slices.Contains(sel.Topics, topic) })
		case len(g.topics) > 0:
			g.topics = sel.Topics
		}
	}
	return groups, listed, err
}

// keep removes the names that match rejects. match may be nil.
func keep(names []string, match func(string) bool) []string {
	return slices.DeleteFunc(names, func(name string) bool { return match != nil && !match(name) })
}

// groupRequest is a kind of request that takes many groups.
type groupRequest[Request kmsg.Request, Response kmsg.Response] struct {
	name   string
	build  func([]*group) Request
	groups func(Request) []string
	// unrouted means that kgo does not route the request. Each group must have had a response.
	unrouted bool
	// apply passes each group of a response to update. It runs concurrently for
	// different groups.
	apply func(resp Response, update func(name string, f func(*group) error))
}

// send requests the groups that have no error yet from their coordinators. It sets the
// error of each one that fails or is missing from the responses.
func (r groupRequest[Request, Response]) send(ctx context.Context, client *kgo.Client, groups []*group) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, parallelRequests)
	for chunk := range slices.Chunk(slices.DeleteFunc(slices.Clone(groups), func(g *group) bool { return g.err != nil }), groupsPerRequest) {
		slots <- struct{}{}
		wg.Go(func() {
			r.sendChunk(ctx, client, chunk)
			<-slots
		})
	}
	wg.Wait()
}

func (r groupRequest[Request, Response]) sendChunk(ctx context.Context, client *kgo.Client, groups []*group) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	waiting := map[string]*group{}
	for _, g := range groups {
		waiting[g.name] = g
	}
	update := func(name string, f func(*group) error) {
		if g := waiting[name]; g != nil {
			delete(waiting, name)
			g.err = cli.WrapRequestError(r.name, f(g))
		}
	}
	var failure error
	for _, shard := range r.request(ctx, client, groups) {
		failure = cmp.Or(failure, shard.Err)
		if resp, ok := shard.Resp.(Response); ok && shard.Err == nil {
			r.apply(resp, func(name string, f func(*group) error) {
				update(name, func(g *group) error {
					g.coordinator = shard.Meta.NodeID
					return f(g)
				})
			})
		} else if req, ok := shard.Req.(Request); ok {
			for _, name := range r.groups(req) {
				update(name, func(*group) error { return cmp.Or(shard.Err, broker.ErrOmitted) })
			}
		}
	}
	for _, g := range waiting {
		g.err = cli.WrapRequestError(r.name, cmp.Or(failure, broker.ErrOmitted))
	}
}

// request returns the response of each coordinator.
func (r groupRequest[Request, Response]) request(ctx context.Context, client *kgo.Client, groups []*group) []kgo.ResponseShard {
	if !r.unrouted {
		return client.RequestSharded(ctx, r.build(groups))
	}
	byCoordinator := map[int32][]*group{}
	for _, g := range groups {
		byCoordinator[g.coordinator] = append(byCoordinator[g.coordinator], g)
	}
	shards := make([]kgo.ResponseShard, len(byCoordinator))
	var wg sync.WaitGroup
	for i, node := range slices.Sorted(maps.Keys(byCoordinator)) {
		wg.Go(func() {
			req := r.build(byCoordinator[node])
			resp, err := client.Broker(int(node)).RetriableRequest(ctx, req)
			shards[i] = kgo.ResponseShard{Meta: kgo.BrokerMetadata{NodeID: node}, Req: req, Resp: resp, Err: err}
		})
	}
	wg.Wait()
	return shards
}

func groupNames(groups []*group) (names []string) {
	for _, g := range groups {
		names = append(names, g.name)
	}
	return names
}
