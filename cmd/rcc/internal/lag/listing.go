package lag

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
)

const listBackoff = 250 * time.Millisecond

var errCoordinatorsMove = errors.New("a coordinator is moving or offline")

// Protocol types in a listing.
const (
	shareType   = "share"
	streamsType = "streams"
)

// listGroups returns the cluster's groups that can have commits, and the types of the share and
// Streams groups. While a coordinator moves or is offline, no broker lists
// its groups and none returns an error. So it lists until every coordinator was at the same broker
// before and after.
func listGroups(ctx context.Context, leaders *leader.Client) (names []string, types map[string]string, err error) {
	types = map[string]string{}
	partitions := leaders.Describe(ctx, leader.OffsetsTopic)[leader.OffsetsTopic].Partitions
	for _, p := range partitions {
		if p.Leader < 0 {
			err = cmp.Or(err, cli.WrapRequestError(p.String(), leader.ErrNoLeader))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	var probes []string
	if len(partitions) > 0 && mayDescribeAllGroups(ctx, leaders.Kgo) {
		probes = broker.CoordinatorProbes(len(partitions))
	}
	for began := time.Now(); ; {
		before := coordinatorsOf(ctx, leaders.Kgo, probes)
		listed, listErr := kadm.NewClient(leaders.Kgo).ListGroups(ctx)
		for name, g := range listed {
			if g.ProtocolType == shareType || g.ProtocolType == streamsType {
				types[name] = g.ProtocolType
			}
			if name != "" && g.ProtocolType != shareType {
				names = append(names, name)
			}
		}
		if err = cmp.Or(listErr, err); err != nil || len(before) == len(probes) && maps.Equal(before, coordinatorsOf(ctx, leaders.Kgo, probes)) {
			return names, types, cli.WrapRequestError("listing groups", err)
		}
		if time.Since(began) >= retryTimeout || !cli.Sleep(ctx, listBackoff) {
			return names, types, cli.WrapRequestError("listing groups", errCoordinatorsMove)
		}
	}
}

// coordinatorsOf returns the broker that serves each group now. It omits a group that none serves.
func coordinatorsOf(ctx context.Context, client *kgo.Client, groups []string) map[string]int32 {
	if len(groups) == 0 {
		return nil
	}
	cluster, _ := broker.AnyMetadata(ctx, client) // without brokers, no group is served
	to := func(id int32) kmsg.Requestor { return client.Broker(int(id)) }
	served, _ := broker.Coordinators(ctx, cluster.Brokers, to, broker.GroupKeys, groups)
	return served
}
