//go:build unix

package systemtest

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

var chaosGroup = flag.String("chaos-group", "", "group protocol of the exactly-once chaos test: eager, cooperative or kip848; by default each in turn")

const (
	chaosCopiers = chaosNodes // so that a fault's node can select a copier
	staticCopier = 0
	fairShare    = chaosPartitions / chaosCopiers
	maxAttempts  = 8 // of a fault to hit a transaction
)

// pipeline is a group of processes that copy the chaos topic exactly once.
type pipeline struct {
	*chaos
	out, group, protocol string
	copiers              [chaosCopiers]*copierProcess
	started              []*copierProcess // including those that have exited
}

func (x *chaos) testExactlyOnce() {
	p := &pipeline{chaos: x, out: x.newTopic(), group: kafkatest.Name(x.t)}
	x.load = x.cluster.StartLoad(x.t, kafkatest.LoadConfig{
		Topic: x.topic, Partitions: chaosPartitions, Transactional: 2, Plain: 1, Padding: 10, Pause: 50 * time.Millisecond, Seed: x.seed,
	})
	s := newSchedule(x.seed, slices.Sorted(maps.Keys(pipelineFaults))...)
	protocols := p.protocols()
	s.r.Shuffle(len(protocols), func(i, j int) { protocols[i], protocols[j] = protocols[j], protocols[i] })
	for _, protocol := range protocols {
		p.switchTo(protocol)
		p.injectUntilHit(s.short(rebalanceInTxn, 1))
		for began := time.Now(); time.Since(began) < *chaosFor/time.Duration(len(protocols)) && !x.t.Failed(); {
			p.injectUntilHit(s.next())
		}
	}
	if *chaosFor == 0 {
		for _, kind := range []string{loseRequests, loseResponse, delayAndKill, failRecord, expireTxn, killStatic, pauseMember} {
			f := s.short(kind, 1)
			f.node = otherDynamic(f.node) // with KIP-848, a static member's restart takes a session timeout
			p.injectUntilHit(f)
		}
		p.killCoordinators(s)
	}
	p.verifyOutput(p.drain())
}

// atLeastKafka4 reports whether the cluster has KIP-848 and KIP-890.
func (p *pipeline) atLeastKafka4() bool { return !strings.HasPrefix(p.local().Version(), "3.") }

func (p *pipeline) protocols() []string {
	all := []string{"eager", "cooperative"}
	if p.atLeastKafka4() {
		all = append(all, "kip848")
	}
	if *chaosGroup == "" {
		return all
	}
	require.Contains(p.t, all, *chaosGroup, "-chaos-group")
	return []string{*chaosGroup}
}

// switchTo restarts the group with another protocol. It keeps its offsets.
func (p *pipeline) switchTo(protocol string) {
	if p.protocol != "" {
		p.stopMembers()
		// A static member does not leave. If this fails, its session expires.
		_, _ = p.admin.LeaveGroup(p.t.Context(), kadm.LeaveGroup(p.group).InstanceIDs(p.copiers[staticCopier].ID))
	}
	p.protocol = protocol
	if protocol == "kip848" {
		p.setGroupTimeouts()
	}
	for i := range p.copiers {
		p.startMember(i)
	}
	p.waitForProgress()
	p.waitFor("the group to use "+protocol, time.Minute, func(ctx context.Context) (string, bool) {
		groups, err := p.admin.DescribeGroups(ctx, p.group) // describes only classic groups
		return fmt.Sprint(groups, err), groups[p.group].Protocol == map[string]string{"eager": "range", "cooperative": "cooperative-sticky"}[protocol]
	})
}

// setGroupTimeouts sets the timeouts that KIP-848 moves from the client to the broker.
func (p *pipeline) setGroupTimeouts() {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: p.group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "consumer.session.timeout.ms", Value: new(fmt.Sprint(copierSessionTimeout.Milliseconds()))},
			{Name: "consumer.heartbeat.interval.ms", Value: new(fmt.Sprint(copierHeartbeat.Milliseconds()))},
		},
	}}
	p.waitFor("the group's configs", time.Minute, func(ctx context.Context) (string, bool) {
		resp, err := req.RequestWith(ctx, p.client)
		if err == nil {
			err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
		}
		return fmt.Sprint(err), err == nil
	})
}

func (p *pipeline) startMember(i int) {
	p.copiers[i] = p.startCopier(copierConfig{
		Brokers: p.cluster.Addrs(), In: p.topic, Out: p.out, Group: p.group, Protocol: p.protocol,
		ID: fmt.Sprintf("%s-%d", p.group, i), Static: i == staticCopier, Replay: p.atLeastKafka4(), Process: len(p.started), Seed: p.seed,
		RequireMarkers: (p.seed+uint64(len(p.started)))%4 == 0,
	})
	p.started = append(p.started, p.copiers[i])
}

func (p *pipeline) stopMembers() {
	for _, c := range p.copiers {
		c.stop()
	}
}

func (p *pipeline) waitForProgress() {
	for _, c := range p.copiers {
		c.waitForCommit(fairShare)
	}
}

// injectUntilHit repeats a fault until it hits a transaction. Every copier must
// commit again after each attempt.
func (p *pipeline) injectUntilHit(f fault) {
	for range maxAttempts {
		began, hit := time.Now(), false
		desc := p.during(f, func() { hit = pipelineFaults[f.kind](p, f) })
		ended := time.Now()
		p.waitForProgress()
		p.t.Logf("%s %s (%s): hit %t, lasted %.1f s, all copiers committed %.1f s later",
			began.Format(time.TimeOnly), desc, p.protocol, hit, ended.Sub(began).Seconds(), time.Since(ended).Seconds())
		if hit {
			return
		}
		f.partition++ // the next hold point
	}
	p.errorf("the fault did not have the intended effect in %d attempts", maxAttempts)
}

// drain appends an aborted record once the copiers are idle, and requires a lag of
// 0. It stops the copiers and returns the input.
func (p *pipeline) drain() map[int32]*kafkatest.PartitionLog {
	p.load.Stop(p.t)
	p.waitForCommits(p.group, p.cluster.WaitEndOffsets(p.t, p.topic, chaosPartitions))
	tail := p.cluster.Producer(p.t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(p.t)})
	tail.Produce(p.t, p.topic, 0, kafkatest.Values(string(kafkatest.Stamp{Writer: math.MaxUint16}.Value(0))))
	tail.Abort(p.t)
	ends := p.cluster.WaitEndOffsets(p.t, p.topic, chaosPartitions)
	p.waitForCommits(p.group, ends)
	require.Zero(p.t, groupLags(p.t, p.cluster, p.topic, []string{p.group})[p.group], "lag")
	p.stopMembers()
	return p.cluster.ReadLog(p.t, p.topic, ends)
}
