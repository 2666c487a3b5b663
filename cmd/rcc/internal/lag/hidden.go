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

// checkGroupsVisible returns nil if the user may describe the cluster or every group, which
// makes ListGroups complete.
func checkGroupsVisible(ctx context.Context, client *kgo.Client) error {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	allowed, timeout := mayDescribeAllGroups(ctx, client)
	if allowed {
		return nil
	}
	cluster, err := (&kmsg.DescribeClusterRequest{IncludeClusterAuthorizedOperations: true, EndpointType: 1}).RequestWith(ctx, client)
	if err == nil && slices.Contains(kadm.DecodeACLOperations(cluster.ClusterAuthorizedOperations), kadm.OpDescribe) {
		return nil
	}
	return cmp.Or(cli.WrapRequestError("checking the ACLs for groups", cmp.Or(timeout, onlyTimeout(err))), errHiddenGroups)
}

// mayDescribeAllGroups returns a timeout only if no broker responded.
func mayDescribeAllGroups(ctx context.Context, client *kgo.Client) (allowed bool, timeout error) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	// Any broker checks the ACL first. Looking up the coordinator would create its topic.
	req := &kmsg.DescribeGroupsRequest{Groups: []string{anyName}}
	for _, b := range client.DiscoveredBrokers() {
		resp, err := req.RequestWith(ctx, b)
		if err == nil && len(resp.Groups) == 1 {
			return resp.Groups[0].ErrorCode != kerr.GroupAuthorizationFailed.Code, nil
		}
		timeout = cmp.Or(timeout, onlyTimeout(err))
	}
	return false, timeout
}
