package kafkatest

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
)

var notInTopicName = regexp.MustCompile(`[^a-zA-Z0-9._-]+`)

// TopicConfig configures a new topic. The zero value is one partition with one
// replica.
type TopicConfig struct {
	Partitions  int32
	Replication int16
	Config      map[string]string // topic configs, such as cleanup.policy
}

// Name returns a unique name for a topic, group or transactional ID. It consists
// of "kafkatest-", the test name and a random suffix.
func Name(t testing.TB) string {
	var b [4]byte
	_, _ = rand.Read(b[:]) // never fails, see crypto/rand
	name := notInTopicName.ReplaceAllString(t.Name(), "-")
	return "kafkatest-" + name[:min(len(name), 100)] + "-" + hex.EncodeToString(b[:])
}

// Topic creates a uniquely named topic and waits until every partition has a
// leader. The topic is deleted when the test ends.
func (c *Cluster) Topic(t testing.TB, config TopicConfig) string {
	t.Helper()
	topic := Name(t)
	// Tests often use timestamps that are years old, and the first retention check
	// would delete those records.
	configs := map[string]*string{"retention.ms": kadm.StringPtr("-1")}
	for k, v := range config.Config {
		configs[k] = &v
	}
	partitions := max(config.Partitions, 1)
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	_, err := c.admin.CreateTopic(ctx, partitions, max(config.Replication, 1), configs, topic)
	require.NoError(t, err, "create topic")
	t.Cleanup(func() { c.deleteTopic(t, topic) })
	for p := range partitions {
		c.WaitLeader(t, topic, p, AnyLeader)
	}
	return topic
}

// deleteTopic deletes a topic. It only logs errors, because the test may have
// deleted the topic already.
func (c *Cluster) deleteTopic(t testing.TB, topic string) {
	if c.fake != nil || c.private {
		return // the whole cluster is discarded
	}
	c.restore(t)
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	if _, err := c.admin.DeleteTopic(ctx, topic); err != nil {
		t.Logf("delete topic %s: %v", topic, err)
	}
}

// DeleteRecords advances a partition's log start offset to the given offset.
func (c *Cluster) DeleteRecords(t testing.TB, topic string, partition int32, offset int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, partition, offset, -1)
	_, err := c.admin.DeleteRecords(ctx, offsets)
	require.NoError(t, err, "delete records of %s/%d before %d", topic, partition, offset)
}

// StartReassignment begins to move a partition to the given replicas.
// It retries every error, because the controller may have just restarted.
func (c *Cluster) StartReassignment(t testing.TB, topic string, partition int32, replicas []int32) {
	t.Helper()
	var req kadm.AlterPartitionAssignmentsReq
	req.Assign(topic, partition, replicas)
	Wait(t, fmt.Sprintf("replicas %v of %s/%d to be accepted", replicas, topic, partition), func(ctx context.Context) (string, bool) {
		resp, err := c.admin.AlterPartitionAssignments(ctx, req)
		if err == nil {
			err = resp.Error()
		}
		return fmt.Sprint(err), err == nil
	})
}

// Reassign moves a partition to the given replicas, and waits until all of them are in sync.
func (c *Cluster) Reassign(t testing.TB, topic string, partition int32, replicas []int32) {
	t.Helper()
	c.StartReassignment(t, topic, partition, replicas)
	WaitWithTimeout(t, 2*Timeout, fmt.Sprintf("replicas %v of %s/%d", replicas, topic, partition), func(context.Context) (string, bool) {
		p := c.Partition(t, topic, partition)
		isr := slices.Sorted(slices.Values(p.ISR))
		return fmt.Sprintf("replicas %v, in sync %v", p.Replicas, isr),
			slices.Equal(p.Replicas, replicas) && slices.Equal(isr, slices.Sorted(slices.Values(replicas)))
	})
}
