package harness

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// shareStateHint names the usual reason why a share group has no state.
const shareStateHint = "with fewer than three brokers, check " +
	"share.coordinator.state.topic.replication.factor and share.coordinator.state.topic.min.isr"

// ShareGroup is a share group (KIP-932) of one scenario. It is not safe for concurrent use.
type ShareGroup struct {
	t       *T
	Name    string
	members []*ShareMember // that may have joined, and have not left
}

// NewShareGroup creates an empty share group with the given configs. Its members leave when the
// scenario ends.
//
// Create its topic afterwards. A broker reports a config shortly before it applies it, but it
// applies all changes in order.
func (t *T) NewShareGroup(configs map[cluster.GroupConfig]string) *ShareGroup {
	g := &ShareGroup{t: t, Name: t.NewGroup().Name + cluster.ShareGroupSuffix}
	t.mu.Lock()
	t.shareGroups = append(t.shareGroups, g)
	t.mu.Unlock()

	// The group precedes its configs, so that a cleanup after a killed run finds them.
	g.newMember(model.Partition{Topic: g.Name}).heartbeat()
	g.RemoveMembers()

	req := t.Features().AlterGroupConfigsRequest(configs, g.Name)
	r := t.sendToController("IncrementalAlterConfigs", req, func(resp kmsg.Response) (code int16) {
		for _, resource := range resp.(*kmsg.IncrementalAlterConfigsResponse).Resources {
			code = cmp.Or(code, resource.ErrorCode)
		}
		return code
	})
	if !r.OK() {
		r.SkipOrStop(t, "IncrementalAlterConfigs for "+g.Name)
	}
	t.TopicMetadata(g.Name) // for the addresses of all brokers
	for _, broker := range t.Features().Brokers {
		for name, value := range configs {
			g.waitForConfig(broker, string(name), value)
		}
	}
	return g
}

func (g *ShareGroup) waitForConfig(broker int32, name, want string) {
	t := g.t
	if !t.WaitUntil(t.Scale(SettleTimeout), "the configs of "+g.Name, func() bool {
		value, e := t.describeConfig(broker, kmsg.ConfigResourceTypeGroupConfig, g.Name, name)
		t.requireDescribed(g.Name, e)
		return value != nil && strings.EqualFold(*value, want)
	}) {
		t.Inconclusivef("broker %d does not report %s=%s for %s", broker, name, want, g.Name)
	}
}

// send sends a request to the coordinator, and retries retriable errors.
func (g *ShareGroup) send(req kmsg.Request, code func(kmsg.Response) int16) Response {
	t := g.t
	return t.Retry(kmsg.NameForKey(req.Key()), func() Response {
		e := t.Do(t.Coordinator(g.Name, wire.GroupCoordinator), "group "+g.Name, req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		return Response{Exchange: e, Code: code(e.Response)}
	})
}

// RemoveMembers makes all members leave, also after an interrupt. It ignores errors: the cleanup
// reports a group that is not empty.
func (g *ShareGroup) RemoveMembers() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(g.t.Context()), g.t.Scale(SettleTimeout))
	defer cancel()
	for _, m := range g.members {
		_ = g.t.run.Admin.SendToCoordinator(ctx, g.Name, wire.GroupCoordinator, m.heartbeatRequest(finalEpoch), heartbeatCode)
	}
	g.members = nil
}

// SetStartOffset moves the start offset of a partition. The group must have no members.
func (g *ShareGroup) SetStartOffset(p model.Partition, offset int64) {
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.Version = g.t.APIVersion(kmsg.AlterShareGroupOffsets, 0)
	req.GroupID = g.Name
	req.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: p.Topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: p.Index, StartOffset: offset}},
	}}
	r := g.send(req, func(resp kmsg.Response) int16 {
		altered := resp.(*kmsg.AlterShareGroupOffsetsResponse)
		code := altered.ErrorCode
		for _, topic := range altered.Topics {
			for _, partition := range topic.Partitions {
				code = cmp.Or(code, partition.ErrorCode)
			}
		}
		return code
	})
	if errors.Is(r.Err, wire.ErrTimeout) { // Kafka waits for the share coordinator
		g.t.InconclusiveCausef(CauseOfError(r.Err), "AlterShareGroupOffsets for %s: %v; %s", g.Name, r.Err, shareStateHint)
	}
	if !r.OK() {
		r.SkipOrStop(g.t, "AlterShareGroupOffsets for "+g.Name)
	}
}

// ShareProgress is the stored state of a share group's partition. An unknown value is -1.
type ShareProgress struct{ StartOffset, Lag int64 }

// Progress returns the result of DescribeShareGroupOffsets.
func (g *ShareGroup) Progress(p model.Partition) ShareProgress {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Version = g.t.APIVersion(kmsg.DescribeShareGroupOffsets, 1)
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{
		GroupID: g.Name, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: p.Topic, Partitions: []int32{p.Index}}},
	}}
	progress := ShareProgress{StartOffset: -1, Lag: -1}
	r := g.send(req, func(resp kmsg.Response) (code int16) {
		for _, group := range resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups {
			code = cmp.Or(code, group.ErrorCode)
			for _, topic := range group.Topics {
				for _, partition := range topic.Partitions {
					code = cmp.Or(code, partition.ErrorCode)
					progress = ShareProgress{StartOffset: partition.StartOffset, Lag: partition.Lag}
				}
			}
		}
		return code
	})
	if !r.OK() {
		r.Stop(g.t, "DescribeShareGroupOffsets for "+g.Name)
	}
	return progress
}
