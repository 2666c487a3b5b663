package lag

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
)

// anyName is a name that only a wildcard ACL covers. It is not a valid topic name, so no
// broker creates it.
const anyName = "<any>"

var (
	errHiddenGroups = errors.New("brokers omit the groups that you may not describe; name the groups with -g, or grant DESCRIBE on the cluster")
	errHiddenTopics = errors.New("the group has no assignment, and brokers omit its commits on topics that you may not describe; name its topics")
)

// findHidden returns an unknown row for each list that ACLs may have shortened. Brokers
// do not say that they omitted something.
func findHidden(ctx context.Context, leaders *leader.Client, sel Selection, listed listing, groups []*group) (hidden []*Row) {
	if sel.listsGroups() && !listed.allVisible {
		if err := checkGroupsVisible(ctx, leaders.Kgo); err != nil {
			hidden = append(hidden, failedRow("", "", err))
		}
	}
	// An assignment names every topic that the group consumes, or fails for lack of an ACL.
	idle := slices.DeleteFunc(slices.Clone(groups), func(g *group) bool {
		missing := len(g.topics) == 0 && !g.filtered && slices.Contains(sel.Groups, g.name) // it is unknown anyway
		return len(g.assignedTopics) > 0 || g.err != nil || missing
	})
	if len(sel.Topics) == 0 && len(idle) > 0 && errors.Is(leaders.Describe(ctx, anyName)[anyName].Err, kerr.TopicAuthorizationFailed) {
		for _, g := range idle {
			hidden = append(hidden, failedRow(g.name, "", errHiddenTopics))
		}
	}
	return hidden
}

// Denied reports whether a row of [Snapshot.Hidden] is for a missing ACL, and not for a check that has failed.
func (r *Row) Denied() bool {
	return errors.Is(r.err, errHiddenGroups) || errors.Is(r.err, errHiddenTopics)
}

// checkGroupsVisible returns nil if the user may describe the cluster or every group, which
// makes ListGroups complete. It returns errHiddenGroups only if brokers have said that the user may do neither.
func checkGroupsVisible(ctx context.Context, client *kgo.Client) error {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	allowed, failure := mayDescribeAllGroups(ctx, client)
	if allowed {
		return nil
	}
	cluster, err := (&kmsg.DescribeClusterRequest{IncludeClusterAuthorizedOperations: true, EndpointType: 1}).RequestWith(ctx, client)
	switch {
	case err == nil && slices.Contains(kadm.DecodeACLOperations(cluster.ClusterAuthorizedOperations), kadm.OpDescribe):
		return nil
	case !broker.IsUnsupported(err): // an old broker has no other way to tell
		failure = cmp.Or(failure, err)
	}
	return cmp.Or(cli.WrapRequestError("checking the ACLs for groups", failure), errHiddenGroups)
}

// mayDescribeAllGroups returns an error only if no broker responded.
func mayDescribeAllGroups(ctx context.Context, client *kgo.Client) (allowed bool, failure error) {
	// Any broker checks the ACL first. Looking up the coordinator would create its topic.
	req := &kmsg.DescribeGroupsRequest{Groups: []string{anyName}}
	for _, b := range client.DiscoveredBrokers() {
		resp, err := req.RequestWith(ctx, b)
		if err == nil && len(resp.Groups) == 1 {
			return resp.Groups[0].ErrorCode != kerr.GroupAuthorizationFailed.Code, nil
		}
		failure = cmp.Or(failure, err)
	}
	return false, cmp.Or(failure, broker.ErrOmitted)
}
