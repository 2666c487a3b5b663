package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

const incompletePeriod = "warning: the period may be incomplete"

// replayedTopic is written by a transactional producer that keeps its input's timestamps, which are hours before those of
// the markers. Each value is its record's timestamp, in minutes after the first.
type replayedTopic struct {
	t        *testing.T
	cluster  *kafkatest.Cluster
	name     string
	first    time.Time
	producer *kafkatest.Producer
}

// newReplayedTopic writes this log to each partition, where C and A are markers:
//
//	offset  0  1   2  3   4  5   6   7  8   9   10  11
//	value   0  10  C  90  A  20  30  C  40  50  60  C
func newReplayedTopic(t *testing.T, c *kafkatest.Cluster, partitions int32) *replayedTopic {
	name := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	r := &replayedTopic{t: t, cluster: c, name: name, first: time.Now().Add(-6 * time.Hour)}
	r.producer = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: name})
	for p := range partitions {
		r.write(p, 0, 10)
		r.producer.Commit(t)
		r.write(p, 90)
		r.producer.Abort(t)
		r.write(p, 20, 30)
		r.producer.Commit(t)
		c.WaitLSO(t, name, p, 8)
		c.Produce(t, name, p, r.batch(40))
		r.write(p, 50, 60)
		r.producer.Commit(t)
		c.WaitLSO(t, name, p, 12)
	}
	return r
}

func (r *replayedTopic) millis(minute int) int64 {
	return r.first.Add(time.Duration(minute) * time.Minute).UnixMilli()
}

func (r *replayedTopic) batch(minute int) kafkatest.Batch {
	b := kafkatest.Values(strconv.Itoa(minute))
	b.Timestamp = r.millis(minute)
	return b
}

func (r *replayedTopic) write(partition int32, minutes ...int) {
	for _, minute := range minutes {
		r.producer.Produce(r.t, r.name, partition, r.batch(minute))
	}
}

var atMinute = regexp.MustCompile(`@\d+`)

// args returns a command line, in which @N has become the time of minute N.
func (r *replayedTopic) args(line string) []string {
	line = atMinute.ReplaceAllStringFunc(line, func(at string) string {
		minute, _ := strconv.Atoi(at[1:])
		return fmt.Sprint("@", r.millis(minute))
	})
	return append(strings.Fields(line), r.name, "-b", r.cluster.Addrs()[0])
}

func (r *replayedTopic) start(flags string) *consumeRun {
	return startConsume(r.t, append(r.args(flags), "-f", "%v ")...)
}

// read returns the output of a successful run.
func (r *replayedTopic) read(flags string) (stdout, stderr string) {
	m := r.start(flags)
	require.Equal(r.t, cli.ExitOK, m.exitCode(r.t), "%s: %s", flags, &m.errs)
	return m.out.String(), m.errs.String()
}

func TestTimeMeansThePrintedRecord(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		r := newReplayedTopic(t, c, 1)

		// The control: kgo starts at the first marker, and so at an earlier record.
		listed, err := c.Admin().ListOffsetsAfterMilli(t.Context(), r.millis(30), r.name)
		require.NoError(t, err)
		require.EqualValues(t, 2, listed[r.name][0].Offset)
		control := c.Client(t, kgo.ConsumeTopics(r.name), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeStartOffset(kgo.NewOffset().AfterMilli(r.millis(30))))
		require.Equal(t, "20", string(control.PollRecords(t.Context(), 1).Records()[0].Value))

		for i, tt := range []struct {
			flags, want string
			incomplete  bool
		}{
			{"--from @25 --until @55", "30 40 50 ", false},
			{"--from @30 --until @50", "30 40 ", false},
			{"--from @31 --until @39", "", false},
			{"--from @50 --until @30", "", false},
			{"--until @30", "0 10 20 ", false},
			{"--from 6 --until @50", "30 40 ", false},
			{"--from @30 --until 9", "30 40 ", false},
			{"--from @45 --until stable", "50 60 ", false},
			{"--from @30 -n 2", "30 40 ", false},
			{"--from @30 --until @70 -n 1", "30 ", false},
			{"--from @45 --until @70", "50 60 ", true},
			{"--from @70 --until @80", "", true},
			{"--from end --until @70", "", true},
			{"--until @+1h", "0 10 20 30 40 50 60 ", true},
			{"--from @15 --until @95 --isolation-level read_uncommitted", "90 20 30 40 50 60 ", true},
			{"--until @15 --isolation-level read_uncommitted", "0 10 ", false},
			{"--last 3 --until @50", "20 30 40 ", false},
			{"--last 3 --until @50 -n 1", "20 ", false},
			{"--last 3 --until @10", "0 ", false},
			{"--last 3 --until @0", "", false},
			{"--last 2 --until @70", "50 60 ", true},
			{"--last 2 --until @+1h", "50 60 ", true},
		} {
			variants := []string{"", fmt.Sprint(" -g ", r.name, i), fmt.Sprint(" -X enable.auto.commit=false -g ", r.name)}
			if strings.Contains(tt.flags, "--last") {
				variants = variants[:1]
			}
			for _, group := range variants {
				stdout, stderr := r.read("-q " + tt.flags + group)
				require.Equal(t, tt.want, stdout, "%s%s", tt.flags, group)
				require.Equal(t, tt.incomplete, strings.Contains(stderr, incompletePeriod), "%s%s: %s", tt.flags, group, stderr)
			}
		}

		require.Equal(t, "6 7 8 ", string(requireExit(t, cli.ExitOK, append(r.args("consume --from @30 --until @50 --markers"), "-f", "%o ")...)))
		_, stderr := r.read("--from @30 -n 1")
		require.Contains(t, stderr, "; next 8, ", "the poll has gone further")

		// The window still starts at the marker.
		require.Regexp(t, `"from": ?2,\s*"until": ?9,`, string(requireExit(t, cli.ExitOK, r.args("check audit -J --from @30 --until @50")...)))
		require.Regexp(t, `"from": ?0,\s*"until": ?12,`, string(requireExit(t, cli.ExitOK, r.args("check audit -J --until @70")...)))
		require.Contains(t, string(requireExit(t, cli.ExitOK, r.args("timeline -J --from @30 --until @40")...)), `"start_offset":2,"end_offset":8,`)
	})
}

func TestGroupContinuesAtTheRecordOfATime(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, fastHeartbeats())
	for name, protocol := range groupProtocols {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newReplayedTopic(t, c, 2)
			group := " -g g" + r.name + " -X " + protocol
			// The start is exact before it is committed, because the run may end before it has read each partition.
			first, stderr := r.read("--from @30 -n 1" + group)
			require.Regexp(t, `assigned: \S+/0 from 6, \S+/1 from 6\n`, stderr)
			second, _ := r.read("--from @30 --until @50" + group)
			require.Equal(t, strings.Fields("30 30 40 40"), slices.Sorted(strings.FieldsSeq(first+second)))
			for p := range int32(2) {
				require.EqualValues(t, 9, committedOffset(c.Fake(), "g"+r.name, r.name, p))
			}
			third, _ := r.read("--from @30 --until @60" + group)
			require.Equal(t, "50 50 ", third)
		})
	}
}

func TestTimesBesideAnOpenTransaction(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{})
	r := newReplayedTopic(t, c, 1)
	r.write(0, 70, 80) // offsets 12 and 13

	for flags, want := range map[string]string{"--from @45": "50 60 ", "--last 1": "60 "} {
		stdout, stderr := r.read(flags + " --until @75")
		require.Equal(t, want, stdout)
		require.Contains(t, stderr, incompletePeriod)
	}

	// The search for the start ends at the transaction, and the read continues it.
	direct, member := r.start("--from @75 -n 2"), r.start("--from @75 -n 2 -g g -X group.instance.id=one")
	direct.waitForStderr(t, "/0 from 2 or later\n")
	member.waitForStderr(t, "/0 from 12 or later\n")
	require.EqualValues(t, 12, committedOffset(c.Fake(), "g", r.name, 0))
	r.write(0, 5)
	r.producer.Commit(t)
	for _, m := range []*consumeRun{direct, member} {
		require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
		require.Equal(t, "80 5 ", m.out.String())
	}
}

func TestTimeThatNoRecordHasReachedStartsAtTheEnd(t *testing.T) {
	t.Parallel()
	r := newReplayedTopic(t, kafkatest.Fake(t, kafkatest.Config{}), 1)
	m := r.start("--from @70 -n 1")
	m.waitForStderr(t, "reading at ")
	r.cluster.Produce(t, r.name, 0, r.batch(65))
	require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
	require.Equal(t, "65 ", m.out.String())
}

func TestFailedSearchForAStartCommitsNothing(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{})
	r := newReplayedTopic(t, c, 1)
	c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: r.name, Err: kerr.TopicAuthorizationFailed, Count: -1})
	m := r.start("--from @30 -g g")
	require.Equal(t, cli.ExitError, m.exitCode(t), &m.errs)
	require.Contains(t, m.errs.String(), "TOPIC_AUTHORIZATION_FAILED")
	require.EqualValues(t, -1, committedOffset(c.Fake(), "g", r.name, 0))
}

func TestRebalanceDuringTheSearchForAStart(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, fastHeartbeats())
	r := newReplayedTopic(t, c, 2)
	fault := c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: r.name, Err: kerr.NotLeaderForPartition, Count: -1})
	const flags = "--from @50 -g g -X heartbeat.interval.ms=100 -X partition.assignment.strategy=range"
	first := r.start(flags)
	kafkatest.Wait(t, "the search", func(context.Context) (string, bool) { return first.errs.String(), fault.Hits() > 0 })
	second := r.start(flags)
	kafkatest.Wait(t, "the rebalance", func(context.Context) (string, bool) {
		g := c.Fake().GroupInfo("g")
		return first.errs.String(), len(g.Members) == 2 && g.State == "Stable"
	})
	fault.Remove()
	for _, m := range []*consumeRun{first, second} {
		m.waitForRecords(t, 2)
		require.Equal(t, "50 60 ", m.out.String())
	}
}

// Each record of these logs is older than the time, which ListOffsets finds at offset 0.
func TestSearchForATimeInAFaultyLog(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, tt := range []struct {
		log    batchtest.Log
		flags  string
		code   int
		stderr string
	}{
		{twoEpochs, "--from @-1h -e stable", cli.ExitUndecided, "is held at offset 2"},
		{twoEpochs, "--from @-1h -e stable -g g", cli.ExitUndecided, "is held at offset 2"},
		{twoEpochs, "--last 1 -e @-1h", cli.ExitUndecided, "is held at offset 2"},
		{farCommit, "--from @-1h -e stable", cli.ExitFindings, "skipped committed records"},
		{farCommit, "--from @-1h -e stable -g g", cli.ExitFindings, "skipped committed records"},
	} {
		args, _ := forgeOrders(t, tt.log, tt.flags)
		m := startCommand(t, args...)
		require.Equal(t, tt.code, m.exitCode(t), "%s: %s", tt.flags, &m.errs)
		require.Empty(t, m.out.String(), tt.flags)
		require.Regexp(t, tt.stderr, m.errs.String(), tt.flags)
	}
}
