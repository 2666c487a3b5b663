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
	"example.com/readcommitted/internal/contexts"
)

const listBackoff = 250 * time.Millisecond

var errCoordinatorsMove = errors.New("a coordinator is moving or offline")

// Protocol types in a listing.
const (
	shareType   = "share"
	streamsType = "streams"
)

// listing is the result of [listGroups].
type listing struct {
	names []string          // of the groups that can have commits
	types map[string]string // of the share and Streams groups
	// allVisible means that a broker has confirmed that the user may describe every group.
	allVisible bool
}

// listGroups lists the cluster's groups. While a coordinator moves or is offline, no broker lists
// its groups and none returns an error. So it lists until every coordinator was at the same broker
// before and after.
func listGroups(ctx context.Context, leaders *leader.Client) (l listing, err error) {
	l.types = map[string]string{}
	offsets := leaders.Describe(ctx, leader.OffsetsTopic)[leader.OffsetsTopic]
	for _, p := range offsets.Partitions {
		if p.Leader < 0 {
			err = cmp.Or(err, cli.WrapRequestError(p.String(), leader.ErrNoLeader))
		}
	}
	var probes []string
	if len(offsets.Partitions) > 0 {
		var timeout error
		l.allVisible, timeout = mayDescribeAllGroups(ctx, leaders.Kgo)
		err = cmp.Or(err, timeout)
		if l.allVisible {
			probes = broker.CoordinatorProbes(len(offsets.Partitions))
		}
	}
	// If brokers is out of date, a probe is not served, and the next attempt has a new list.
	brokers := offsets.Brokers
	var brokersErr error
	for began := time.Now(); ; {
		before, timeout := coordinatorsOf(ctx, leaders.Kgo, brokers, probes)
		listed, listErr := listOnce(ctx, leaders.Kgo)
		for name, g := range listed {
			if g.ProtocolType == shareType || g.ProtocolType == streamsType {
				l.types[name] = g.ProtocolType
			}
			if name != "" && g.ProtocolType != shareType {
				l.names = append(l.names, name)
			}
		}
		if err = cmp.Or(listErr, err); err != nil {
			return l, cli.WrapRequestError("listing groups", err)
		}
		if len(before) == len(probes) {
			var after map[string]int32
			after, timeout = coordinatorsOf(ctx, leaders.Kgo, brokers, probes)
			if maps.Equal(before, after) {
				return l, nil
			}
		}
		if time.Since(began) >= retryTimeout || !contexts.Sleep(ctx, listBackoff) {
			return l, cli.WrapRequestError("listing groups", cmp.Or(ctx.Err(), timeout, onlyTimeout(brokersErr), errCoordinatorsMove))
		}
		brokers, brokersErr = listBrokers(ctx, leaders.Kgo)
	}
}

func listOnce(ctx context.Context, client *kgo.Client) (kadm.ListedGroups, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	return kadm.NewClient(client).ListGroups(ctx)
}

// coordinatorsOf returns the broker that serves each group now. It omits a group that none serves,
// or whose broker did not respond before the timeout.
func coordinatorsOf(ctx context.Context, client *kgo.Client, brokers []int32, groups []string) (served map[string]int32, timeout error) {
	if len(groups) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	to := func(id int32) kmsg.Requestor { return client.Broker(int(id)) }
	served, failures := broker.Coordinators(ctx, brokers, to, broker.GroupKeys, groups)
	for _, id := range brokers {
		timeout = cmp.Or(timeout, onlyTimeout(failures[id]))
	}
	return served, timeout
}

func listBrokers(ctx context.Context, client *kgo.Client) ([]int32, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(client))
	defer cancel()
	cluster, err := broker.AnyMetadata(ctx, client)
	return cluster.Brokers, err
}

// onlyTimeout returns err if it is a timeout, which says nothing about the cluster's state.
func onlyTimeout(err error) error {
	if cli.IsTimeout(err) {
		return err
	}
	return nil
}
