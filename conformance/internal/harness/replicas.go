package harness

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// InSync reports whether a broker is in the ISR of p.
func (t *T) InSync(p model.Partition, broker int32) bool {
	return slices.Contains(t.partitionMetadata(p).ISR, broker)
}

// copyTimeout limits the wait for a new replica. Apache Kafka may need a minute to find
// the remote segments of a partition.
const copyTimeout = 4 * ReplicaSyncTimeout

// Reassign changes the replicas of p, and waits until they alone are in sync.
func (t *T) Reassign(p model.Partition, replicas ...int32) {
	t.StartReassignment(p, replicas...)
	want := slices.Sorted(slices.Values(replicas))
	var now kmsg.MetadataResponseTopicPartition
	if !t.WaitUntil(t.Scale(copyTimeout), "the reassignment of "+p.String(), func() bool {
		now = t.partitionMetadata(p)
		return len(now.Replicas) == len(want) && slices.Equal(slices.Sorted(slices.Values(now.ISR)), want)
	}) {
		t.InconclusiveCausef(CausePrecondition, "after a reassignment to %v, %s has the replicas %v, of which %v are in sync", replicas, p, now.Replicas, now.ISR)
	}
	t.RefreshLeader(p)
}

// OtherLogDir returns a usable log directory of the broker that does not hold p. It skips the
// scenario if there is none.
func (t *T) OtherLogDir(p model.Partition, broker int32) string {
	var current string
	var others []string
	if !t.WaitUntil(t.Scale(SettleTimeout), "the log directory of "+p.String(), func() bool {
		current, others = t.logDirs(p, broker)
		return current != "" || len(others) < 2
	}) {
		t.Inconclusivef("broker %d has %s in none of its log directories", broker, p)
	}
	if current == "" || len(others) == 0 {
		t.Skip(ReasonOneLogDir, fmt.Sprintf("broker %d has no second log directory", broker))
	}
	return others[0]
}

// logDirs returns the directory from which the broker serves p, or "", and its other usable ones.
func (t *T) logDirs(p model.Partition, broker int32) (current string, others []string) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Version = t.APIVersion(kmsg.DescribeLogDirs, AnyVersion)
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: p.Topic, Partitions: []int32{p.Index}}}
	resp := t.DoUnthrottled(broker, "admin", req).Response.(*kmsg.DescribeLogDirsResponse)
	if resp.ErrorCode != 0 {
		t.skipIfDeclined("DescribeLogDirs", req, resp.ErrorCode)
	}
	if len(resp.Dirs) == 0 && resp.Version < 3 { // these versions have no error code
		t.Skip(ReasonNotAuthorized, "DescribeLogDirs returned no directory, needs Alter on the cluster")
	}
	serves := func(topic kmsg.DescribeLogDirsResponseDirTopic) bool {
		return topic.Topic == p.Topic && slices.ContainsFunc(topic.Partitions, func(r kmsg.DescribeLogDirsResponseDirTopicPartition) bool {
			return r.Partition == p.Index && !r.IsFuture
		})
	}
	for _, dir := range resp.Dirs {
		switch {
		case slices.ContainsFunc(dir.Topics, serves):
			current = dir.Dir
		case dir.ErrorCode == 0 && !dir.IsCordoned:
			others = append(others, dir.Dir)
		}
	}
	return current, others
}

// MoveToLogDir moves a broker's replica of p, and waits until the broker serves the copy.
func (t *T) MoveToLogDir(p model.Partition, broker int32, dir string) {
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.Version = t.APIVersion(kmsg.AlterReplicaLogDirs, AnyVersion)
	req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{
		Dir: dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: p.Topic, Partitions: []int32{p.Index}}},
	}}
	r := t.Retry("AlterReplicaLogDirs", func() Response {
		r := Response{Exchange: t.DoUnthrottled(broker, "admin", req)}
		for _, topic := range r.Exchange.Response.(*kmsg.AlterReplicaLogDirsResponse).Topics {
			for _, partition := range topic.Partitions {
				r.Code = cmp.Or(r.Code, partition.ErrorCode)
			}
		}
		return r
	})
	if !r.OK() {
		r.SkipOrStop(t, "AlterReplicaLogDirs for "+p.String())
	}
	if !t.WaitUntil(t.Scale(copyTimeout), "the move of "+p.String(), func() bool {
		current, _ := t.logDirs(p, broker)
		return current == dir
	}) {
		t.InconclusiveCausef(CausePrecondition, "broker %d did not move %s to %q", broker, p, dir)
	}
}
