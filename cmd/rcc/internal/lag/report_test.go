package lag

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func hourOld(records int) kafkatest.Batch {
	b := kafkatest.Values(slices.Repeat([]string{"v"}, records)...)
	b.Timestamp = time.Now().Add(-time.Hour).UnixMilli()
	return b
}

// Each topic has two partitions, and the group has a commit only on the first.
func TestUnknownIsNeitherWithinNorOverALimit(t *testing.T) {
	type setup func(*testing.T, *kafkatest.Cluster, string)
	write := func(partition int32, records int) setup {
		return func(t *testing.T, c *kafkatest.Cluster, topic string) {
			c.Produce(t, topic, partition, hourOld(records))
		}
	}
	open := func(t *testing.T, c *kafkatest.Cluster, topic string) *kafkatest.Producer {
		producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "tx"})
		for range 3 {
			producer.Produce(t, topic, 0, hourOld(100))
		}
		return producer
	}
	leaveOpen := func(t *testing.T, c *kafkatest.Cluster, topic string) { open(t, c, topic) }
	abort := func(t *testing.T, c *kafkatest.Cluster, topic string) { open(t, c, topic).Abort(t) }
	expire := func(t *testing.T, c *kafkatest.Cluster, topic string) { c.DeleteRecords(t, topic, 0, 50) }
	const ok, over, undecided = cli.ExitOK, cli.ExitFindings, cli.ExitUndecided

	for name, tt := range map[string]struct {
		log               []setup
		commit            int64
		readable          int64
		byReadable, byAge int    // exit codes with --max-readable 10 and --max-age 5m
		text              string // with --max-age
	}{
		"aborted records hide the age": {[]setup{abort, write(0, 1)}, 0, 302, over, undecided, "was not read"},
		"no commit":                    {[]setup{write(0, 50), write(1, 50)}, 50, 50, undecided, undecided, "0 readable, up to 50 more without a commit"},
		"no commit, few records":       {[]setup{write(1, 10)}, 0, 10, ok, undecided, "partition 1 has no commit"},
		"no commit, over in sum":       {[]setup{write(0, 6), write(1, 6)}, 0, 12, undecided, over, "exceeds --max-age"},
		"no commit, no records":        {[]setup{write(0, 50)}, 50, 0, ok, ok, "no commit"},
		"no commit, and behind":        {[]setup{write(0, 50), write(1, 50)}, 0, 100, over, over, "exceeds --max-age"},
		"above the LSO":                {[]setup{leaveOpen}, 10, 290, over, over, "above lso"},
		"deleted before it was read":   {[]setup{write(0, 50), expire}, 0, 0, ok, undecided, "50 unread offsets of partition 0 were deleted"},
		"one offset deleted":           {[]setup{write(0, 50), expire}, 49, 0, ok, ok, "below log start"},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 2})
				for _, step := range tt.log {
					step(t, c, topic)
				}
				var offsets kadm.Offsets
				offsets.AddOffset(topic, 0, tt.commit, -1)
				require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), "billing", offsets))
				o := billing
				o.heldBackAge = true
				s := collectorOf(c.Client(t), o).Collect(t.Context())

				r := newReport(s, noLimits)
				require.Equal(t, ok, r.exitCode())
				require.Equal(t, tt.readable, r.Groups[0].Readable)
				require.Equal(t, tt.byReadable, newReport(s, limits{10, -1}).exitCode())
				r = newReport(s, limits{off, 5 * time.Minute})
				require.Equal(t, tt.byAge, r.exitCode())
				require.Contains(t, r.text(nil), tt.text)
			})
		})
	}
}

func TestGroupsThatAreNotCoveredAreNamed(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := behind(t, c, 1)
		c.Fake().ControlKey(kmsg.ListGroups.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().KeepControl()
			resp := req.ResponseKind().(*kmsg.ListGroupsResponse)
			resp.Groups = []kmsg.ListGroupsResponseGroup{
				{Group: "queue", ProtocolType: shareType}, {Group: "new", ProtocolType: streamsType}, {Group: "billing", ProtocolType: streamsType},
			}
			return resp, nil, true
		})
		for _, topics := range [][]string{nil, {topic}} {
			r := measure(t.Context(), c.Client(t), options{Selection: Selection{Topics: topics}, limits: limits{10, -1}})
			require.Equal(t, []string{
				"group new: the lag of this streams group is not covered", "group queue: the lag of this share group is not covered",
			}, r.Warnings)
			require.Equal(t, cli.ExitOK, r.exitCode())
		}
	})
}
