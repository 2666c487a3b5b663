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
	var probes []string
	if len(partitions) > 0 {
		allowed, timeout := mayDescribeAllGroups(ctx, leaders.Kgo)
		err = cmp.Or(err, timeout)
		if allowed {
			probes = broker.CoordinatorProbes(len(partitions))
		}
	}
	for began := time.Now(); ; {
		before, timeout := coordinatorsOf(ctx, leaders.Kgo, probes)
		listed, listErr := listOnce(ctx, leaders.Kgo)
		for name, g := range listed {
			if g.ProtocolType == shareType || g.ProtocolType == streamsType {
				types[name] = g.ProtocolType
			}
			if name != "" && g.ProtocolType != shareType {
				names = append(names, name)
			}
		}
		if err = cmp.Or(listErr, err); err != nil {
			return names, types, cli.WrapRequestError("listing groups", err)
		}
		if len(before) == len(probes) {
			var after map[string]int32
			after, timeout = coordinatorsOf(ctx, leaders.Kgo, probes)
			if maps.Equal(before, after) {
				return names, types, nil
			}
		}
		if time.Since(began) >= retryTimeout || !cli.Sleep(ctx, listBackoff) {
			return names, types, cli.WrapRequestError("listing groups", cmp.Or(ctx.Err(), timeout, errCoordinatorsMove))
		}
	}
}

func listOnce(ctx context.Context, client *kgo.Client) (kadm.ListedGroups, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	return kadm.NewClient(client).ListGroups(ctx)
}

// coordinatorsOf returns the broker that serves each group now. It omits a group that none serves,
// or whose broker did not respond before the timeout.
func coordinatorsOf(ctx context.Context, client *kgo.Client, groups []string) (served map[string]int32, timeout error) {
	if len(groups) == 0 {
		return nil, nil
	}
	cluster, err := describeBrokers(ctx, client)
	if err != nil { // without brokers, no group is served
		return nil, onlyTimeout(err)
	}
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	to := func(id int32) kmsg.Requestor { return client.Broker(int(id)) }
	served, failures := broker.Coordinators(ctx, cluster.Brokers, to, broker.GroupKeys, groups)
	for _, id := range cluster.Brokers {
		timeout = cmp.Or(timeout, onlyTimeout(failures[id]))
	}
	return served, timeout
}

func describeBrokers(ctx context.Context, client *kgo.Client) (broker.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	return broker.AnyMetadata(ctx, client)
}

// onlyTimeout returns err if it is a timeout, which says nothing about the cluster's state.
func onlyTimeout(err error) error {
	if cli.IsTimeout(err) {
		return err
	}
	return nil
}
