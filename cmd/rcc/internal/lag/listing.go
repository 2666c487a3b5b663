package lag

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
)

const listBackoff = 250 * time.Millisecond

var errCoordinatorsMove = errors.New("a coordinator is moving or offline")

// listGroups returns the cluster's groups. While a coordinator moves or is offline, no broker lists
// its groups and none returns an error. So it lists until every coordinator was at the same broker
// before and after.
func listGroups(ctx context.Context, leaders *leader.Client) (names []string, err error) {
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
		probes = probeGroups(len(partitions))
	}
	for began := time.Now(); ; {
		before := coordinatorsOf(ctx, leaders.Kgo, probes)
		listed, listErr := kadm.NewClient(leaders.Kgo).ListGroups(ctx)
		for name, g := range listed {
			if name != "" && g.ProtocolType != "share" { // share groups have no committed offsets
				names = append(names, name)
			}
		}
		if err = cmp.Or(listErr, err); err != nil || len(before) == len(probes) && maps.Equal(before, coordinatorsOf(ctx, leaders.Kgo, probes)) {
			return names, cli.WrapRequestError("listing groups", err)
		}
		if time.Since(began) >= retryTimeout || !cli.Sleep(ctx, listBackoff) {
			return names, cli.WrapRequestError("listing groups", errCoordinatorsMove)
		}
	}
}

// probeGroups returns the name of an unused group for each of n partitions. Kafka assigns a group
// by the Java hash code of its name.
func probeGroups(n int) []string {
	names := make([]string, n)
	for i, missing := 0, n; missing > 0; i++ {
		name := "rcc-probe-" + strconv.Itoa(i)
		var hash int32
		for _, c := range name {
			hash = 31*hash + c
		}
		if p := int(max(hash, -hash)&math.MaxInt32) % n; names[p] == "" {
			names[p], missing = name, missing-1
		}
	}
	return names
}

// coordinatorsOf returns the broker that serves each group now. It omits a group that none serves.
func coordinatorsOf(ctx context.Context, client *kgo.Client, groups []string) map[string]int32 {
	if len(groups) == 0 {
		return nil
	}
	brokers, _ := kadm.NewClient(client).ListBrokers(ctx) // without any, no group is served
	coordinators := map[string]int32{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, id := range brokers.NodeIDs() {
		wg.Go(func() {
			resp, err := (&kmsg.DescribeGroupsRequest{Groups: groups}).RequestWith(ctx, client.Broker(int(id)))
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			for _, g := range resp.Groups {
				served := g.ErrorCode == 0 || g.ErrorCode == kerr.GroupIDNotFound.Code
				if other, ok := coordinators[g.Group]; served && (!ok || id < other) {
					coordinators[g.Group] = id
				}
			}
		})
	}
	wg.Wait()
	return coordinators
}
