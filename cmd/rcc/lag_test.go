package main

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// requireLag runs rcc lag and returns its output without column padding, the columns AGE and
// ASSIGNED, and the states of groups.
func requireLag(t *testing.T, code int, connection []string, args ...string) string {
	t.Helper()
	var out strings.Builder
	require.Equal(t, code, run(t.Context(), slices.Concat([]string{"lag"}, connection, args), nil, &out, &out), &out)
	text := regexp.MustCompile(" +").ReplaceAllString(out.String(), " ")
	text = regexp.MustCompile(`(?m)^((?:\S+ ){8})(?:-|\d\S*s) (?:-|yes|no) `).ReplaceAllString(text, "$1")
	return regexp.MustCompile(`group \S+ is .* members?\n`).ReplaceAllString(text, "")
}

func lagBrokers(c *kafkatest.Cluster) []string { return []string{"-b", c.Addrs()[0]} }

// lagCommit commits one offset per partition, starting at partition 0.
func lagCommit(t *testing.T, c *kafkatest.Cluster, group, topic string, at ...int64) {
	t.Helper()
	var offsets kadm.Offsets
	for partition, offset := range at {
		offsets.AddOffset(topic, int32(partition), offset, -1)
	}
	require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), group, offsets))
}

func TestLagAtEveryPosition(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, group := c.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
		p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
		p.Produce(t, topic, 0, kafkatest.Values("0", "1", "2"))
		p.Commit(t)
		p.Produce(t, topic, 0, kafkatest.Values("4", "5"))
		p.Abort(t)
		p.Produce(t, topic, 0, kafkatest.Values("7", "8"))
		defer p.Abort(t)
		c.WaitLSO(t, topic, 0, 7)
		c.DeleteRecords(t, topic, 0, 1)
		for _, tt := range []struct {
			commit   int64
			classify string
			code     int
			want     string
		}{
			{0, "9", 3, "0 7 9 6 2 below log start"},
			{2, "9223372036854775807", 3, "2 7 9 5 2 lagging\n"},
			{3, "4", 0, "3 7 9 0 2 held back: 2 markers, 2 aborted records\n"},
			{3, "3", 3, "3 7 9 4 2 unclassified: nothing deliverable below offset 6; raise"},
			{3, "off", 3, "3 7 9 4 2 unclassified\n"},
			{5, "9", 0, "5 7 9 0 2 held back: 1 marker, 1 aborted record\n"},
			{7, "off", 0, "7 7 9 0 2 held back\n"},
			{9, "9", 0, "9 7 9 0 2 above lso"},
			{10, "9", 4, "10 7 9 - 2 unknown: the commit is above"},
		} {
			lagCommit(t, c, group, topic, tt.commit)
			out := requireLag(t, tt.code, lagBrokers(c), "-g", group, "--max-readable", "0", "--classify", tt.classify)
			require.Contains(t, out, topic+" 0 "+tt.want)
			require.Contains(t, out, "rcc txn blocked "+topic+" -b ")
		}
		require.Contains(t, requireLag(t, 4, lagBrokers(c), "-g", kafkatest.Name(t)), "does not exist")
	})
}

func TestLagOfKgoGroups(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
		defer cancel()
		topic := c.Topic(t, kafkatest.TopicConfig{})
		p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
		p.Produce(t, topic, 0, kafkatest.Values("0", "1", "2"))
		p.Commit(t)
		c.WaitLSO(t, topic, 0, 4)
		for _, protocol := range []kgo.Opt{kgo.ServerSideBalancer(), kgo.Balancers(kgo.RangeBalancer())} {
			group := kafkatest.Name(t)
			member := c.Client(t, protocol, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
			require.Equal(t, 3, member.PollFetches(ctx).NumRecords())
			require.Contains(t, requireLag(t, 4, lagBrokers(c), topic, "--max-readable", "3"), group+" "+topic+" 0 - 4 4 4 0 no commit")
			require.NoError(t, member.CommitUncommittedOffsets(ctx))
			require.Regexp(t, `"members":1}.*"assigned":true`, requireLag(t, 0, lagBrokers(c), "-g", group, "-J"))
			require.Contains(t, requireLag(t, 0, lagBrokers(c), "-g", group, "--max-readable", "0"), " 0 3 4 4 0 0 caught up: 1 marker\n")
		}
	})
}

func TestLagOfSeveralGroups(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Produce(t, topic, 0, kafkatest.Values("0", "1"))
	lagCommit(t, c, "slow,eu", topic, 0)
	lagCommit(t, c, "fast", topic, 2)
	out := requireLag(t, 3, lagBrokers(c), "-g", "slow,eu", "-g", "fast", "-g", "fast", "--max-readable", "1")
	require.Contains(t, out, "\ngroup fast: 0 readable, 0 held back\ngroup slow,eu: 2 readable, 0 held back; exceeds")
	require.Contains(t, requireLag(t, 4, lagBrokers(c), "-g", "missing", "-g", "fast"), "does not exist")
	require.Regexp(t, `\nfast .* 0s +no +caught up\n(?s:.*)\ngroup fast is Empty, with 0 members\ngroup slow,eu: `,
		string(requireExit(t, 0, "lag", "--all-groups", "-b", c.Addrs()[0])))
	requireLag(t, 2, lagBrokers(c), "--all-groups", "-g", "fast")
	requireLag(t, 2, lagBrokers(c), "--all-groups", "--max-age", "1m", "--classify", "off")
}

// pendCommit commits an offset of partition 0 in a transaction that stays open.
func pendCommit(t *testing.T, c *kafkatest.Cluster, group, topic string, offset int64) {
	t.Helper()
	p, client := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: group}), c.Client(t)
	add := kmsg.AddOffsetsToTxnRequest{TransactionalID: group, Group: group, ProducerID: p.ID(), ProducerEpoch: p.Epoch()}
	_, err := add.RequestWith(t.Context(), client)
	require.NoError(t, err)
	txnCommit(t, c, client, p, group, topic, offset)
}

// txnCommit sends TxnOffsetCommit for a producer whose transactional ID is the group.
func txnCommit(t *testing.T, c *kafkatest.Cluster, client *kgo.Client, p *kafkatest.Producer, group, topic string, offset int64) {
	t.Helper()
	commit := kmsg.TxnOffsetCommitRequest{
		TransactionalID: group, Group: group, ProducerID: p.ID(), ProducerEpoch: p.Epoch(), Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, TopicID: c.TopicID(t, topic), Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset}}}},
	}
	resp, err := commit.RequestWith(t.Context(), client)
	require.NoError(t, err)
	require.Zero(t, resp.Topics[0].Partitions[0].ErrorCode)
}

func TestLagNamesPendingOffsetCommits(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, group := c.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
		c.Produce(t, topic, 0, kafkatest.Values("0", "1"))
		lagCommit(t, c, group, topic, 1)
		require.NotContains(t, requireLag(t, 0, lagBrokers(c), "-g", group), "pending ")
		pendCommit(t, c, group, topic, 2)
		defer c.Fence(t, group)
		next := "rcc txn blocked __consumer_offsets -b " + c.Addrs()[0]
		out := requireLag(t, 0, lagBrokers(c), "-g", group)
		require.Contains(t, out, " 0 1 2 2 1 0 lagging: offset commit pending")
		require.Contains(t, out, "1 readable, 0 held back, 1 pending offset commit\n")
		require.Contains(t, out, next)
		if c.Fake() == nil { // kfake has no log of commits
			blocked := txnCLI(lagBrokers(c)).run(t, 3, "blocked __consumer_offsets")
			require.Contains(t, unwrap(blocked), "blocks members that start in: "+strconv.Quote(group))
		}
		require.Regexp(t, `"pending_commits":1.*"pending_commit":true.*"next_commands":\["`+next, requireLag(t, 0, lagBrokers(c), "-g", group, "-J"))
	})
}

func TestRealLagNamesAHangingOffsetCommit(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Settings: kafkatest.HangSettings()})
	topic, group := c.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
	lagCommit(t, c, group, topic, 0)
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.TxnOffsetCommit.Int16(), 3) // later ones can add the partition to the transaction
	p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: group, TransactionVersion: 1})
	txnCommit(t, c, c.Client(t, kgo.MaxVersions(versions)), p, group, topic, 0)
	require.Regexp(t, "(?s)offset commit pending.*rcc txn blocked __consumer_offsets", requireLag(t, 0, lagBrokers(c), "-g", group))

	offsets, err := c.Admin().ListEndOffsets(t.Context(), "__consumer_offsets")
	require.NoError(t, err)
	offsets.Each(func(o kadm.ListedOffset) { c.WriteMarker(t, o.Topic, o.Partition, p.ID(), p.Epoch(), false) })
	kafkatest.Wait(t, "the end of the pending commit", func(context.Context) (string, bool) {
		out := requireLag(t, 0, lagBrokers(c), "-g", group)
		return out, !strings.Contains(out, "commit pending")
	})
}

// Kafka omits a pending first commit from the list of all commits.
func TestRealLagNamesAPendingFirstCommit(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	topic, group := c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), kafkatest.Name(t)
	pendCommit(t, c, group, topic, 0)
	defer c.Fence(t, group)
	for _, args := range [][]string{{topic}, {topic, "-g", group}} {
		out := requireLag(t, 0, lagBrokers(c), args...)
		require.Contains(t, out, group+" "+topic+" 0 - 0 0 0 0 no commit: counted from the log start, offset commit pending")
		require.Contains(t, out, ", 1 pending offset commit\n")
	}
}

func TestRealLagWithMissingACLs(t *testing.T) {
	c := kafkatest.Secured(t, kafkatest.Config{})
	user, group := c.User(t), kafkatest.Name(t)
	newTopic := func() string {
		topic := c.Topic(t, kafkatest.TopicConfig{})
		c.Produce(t, topic, 0, kafkatest.Values("0"))
		lagCommit(t, c.Cluster, group, topic, 0)
		return topic
	}
	read, describe, hidden := newTopic(), newTopic(), newTopic()
	args := append(userArgs(c, user), "-g", group)
	require.Contains(t, requireLag(t, 4, args), "GROUP_AUTHORIZATION_FAILED")

	c.Grant(t, user.Name, kafkatest.OnGroup(kadm.OpDescribe, group), kafkatest.OnTopic(kadm.OpRead, read), kafkatest.OnTopic(kadm.OpDescribe, describe))
	out := requireLag(t, 4, args, read, describe, hidden)
	require.Contains(t, out, read+" 0 0 1 1 1 0 lagging")
	require.Contains(t, out, describe+" 0 0 1 1 - 0 unknown: TOPIC_AUTHORIZATION_FAILED: grant READ")
	require.Contains(t, out, hidden+" - - - - - - unknown: Metadata: TOPIC_AUTHORIZATION_FAILED")

	// The broker omits the hidden topic, and a second group.
	lagCommit(t, c.Cluster, kafkatest.Name(t), read, 0)
	out = requireLag(t, 0, args, "--classify", "off")
	require.NotContains(t, out, hidden)
	require.Contains(t, out, "warning: group "+group+": the group has no assignment")
	requireLag(t, 4, args, "--classify", "off", "--max-readable", "9")
	requireLag(t, 0, args, read, "--max-readable", "9")
	require.Contains(t, requireLag(t, 0, userArgs(c, user), read), "warning: brokers omit the groups")
	require.Contains(t, requireLag(t, 4, userArgs(c, user), read, "--max-readable", "9"), "unknown: brokers omit the groups")

	other := c.User(t)
	c.Grant(t, other.Name, kafkatest.OnTopic(kadm.OpRead, "*"))
	require.Contains(t, requireLag(t, 4, userArgs(c, other), read), "unknown: brokers omit the groups", "not: no group")
	c.Grant(t, other.Name, kafkatest.OnGroup(kadm.OpDescribe, "*"))
	requireLag(t, 0, userArgs(c, other), read, "--max-readable", "9")
	requireLag(t, 0, userArgs(c, other), "-g", group, "--max-readable", "9")
	onlyHidden, lister := kafkatest.Name(t), c.User(t)
	lagCommit(t, c.Cluster, onlyHidden, hidden, 0)
	c.Grant(t, lister.Name, kafkatest.OnGroup(kadm.OpDescribe, "*"))
	require.Contains(t, requireLag(t, 4, userArgs(c, lister), "--all-groups", "--max-age", "1h"), "group "+onlyHidden+": incomplete")
	c.Grant(t, user.Name, kafkatest.OnCluster(kadm.OpDescribe))
	out = requireLag(t, 4, userArgs(c, user), read)
	require.Contains(t, out, "GROUP_AUTHORIZATION_FAILED")
	require.NotContains(t, out, "brokers omit")
}
