package rckafkago_test

import (
	"slices"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/scram"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// readerMaxWait is short, because kafka-go waits for its fetch at Close.
const readerMaxWait = 500 * time.Millisecond

// On a plain topic, each program gets the same results from both readers. On a transactional
// one, it gets the Java consumer's records from ours, and leaves no lag.
func TestRealPrograms(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	plain, transactional := plainTopic(t, c.Cluster), transactionalTopic(t, c.Cluster)
	java := transactional.readWithJava(t, c.Cluster)

	for name, test := range map[string]struct {
		program  groupProgram
		interval time.Duration
		scram    scram.Algorithm
	}{
		"auto-commit":                  {program: autoCommit},
		"auto-commit with an interval": {program: autoCommit, interval: time.Second},
		"workers":                      {program: commitInWorkers},
		"workers with an interval":     {program: commitInWorkers, interval: time.Second},
		"TLS with SCRAM":               {program: autoCommit, scram: scram.SHA512},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run := func(open constructor, topic *programTopic) []kafka.Message {
				config := kafka.ReaderConfig{
					Brokers: c.Addrs(), GroupID: kafkatest.Name(t), Topic: topic.name, MaxWait: readerMaxWait, CommitInterval: test.interval,
				}
				if test.scram != nil {
					secure(t, c, &config, test.scram)
				}
				r := open(config)
				messages, err := test.program(withTimeout(t), r, topic.visible)
				require.NoError(t, r.Close())
				require.NoError(t, err)
				committed, err := committedOffsets(withTimeout(t), c.Cluster, config.GroupID, topic.name)
				require.NoError(t, err)
				require.Equal(t, topic.ends, committed, "the commits of %T", r)
				slices.SortStableFunc(messages, func(a, b kafka.Message) int { return a.Partition - b.Partition })
				return messages
			}
			require.Equal(t, run(oldReader, plain), emptyAsNil(run(newReader, plain)))
			require.Equal(t, java, consoleLines(run(newReader, transactional)))
		})
	}

	t.Run("one partition", func(t *testing.T) {
		t.Parallel()
		// In the transactional topic: the start, then the inside of a committed and of an aborted
		// batch, and a marker.
		starts := []int64{0, 4, 21, 13}
		run := func(open constructor, topic *programTopic, partition int) (replays []replay) {
			r, ctx := open(kafka.ReaderConfig{Brokers: c.Addrs(), Topic: topic.name, Partition: partition, MaxWait: readerMaxWait}), withTimeout(t)
			defer r.Close()
			read := func(seekErr error) {
				require.NoError(t, seekErr)
				result, err := replayPartition(ctx, r)
				require.NoError(t, err)
				replays = append(replays, result)
			}
			for _, offset := range starts {
				read(r.SetOffset(offset))
				read(r.SetOffsetAt(ctx, topic.timeOf(offset)))
			}
			return replays
		}
		want := run(oldReader, plain, 1)
		require.Len(t, want[0].Messages, int(plain.ends[1]))
		got := run(newReader, plain, 1)
		for _, replay := range got {
			emptyAsNil(replay.Messages)
		}
		require.Equal(t, want, got)

		for partition := range programPartitions {
			for i, got := range run(newReader, transactional, partition) {
				want := slices.DeleteFunc(slices.Clone(java), func(l consoleLine) bool { return l.partition != partition || l.offset < starts[i/2] })
				require.Equal(t, want, consoleLines(got.Messages))
				require.Zero(t, got.FinalLag)
			}
		}
	})
}

// emptyAsNil changes messages in place to kafka-go's form, in which an empty field is nil.
func emptyAsNil(messages []kafka.Message) []kafka.Message {
	for i := range messages {
		m := &messages[i]
		fields := []*[]byte{&m.Key, &m.Value}
		for j := range m.Headers {
			fields = append(fields, &m.Headers[j].Value)
		}
		for _, field := range fields {
			if len(*field) == 0 {
				*field = nil
			}
		}
	}
	return messages
}

// secure makes a config connect over TLS, as a new user who may read only its topic and group.
func secure(t *testing.T, c *kafkatest.SecuredCluster, config *kafka.ReaderConfig, algorithm scram.Algorithm) {
	user := c.User(t)
	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpRead, config.Topic), kafkatest.OnGroup(kadm.OpRead, config.GroupID))
	mechanism, err := scram.Mechanism(algorithm, user.Name, user.Password)
	require.NoError(t, err)
	config.Brokers = c.ListenerAddrs(kafkatest.SASLOverTLS)
	config.Dialer = &kafka.Dialer{TLS: kafkatest.ClientTLS(c.Certificates.CA), SASLMechanism: mechanism}
}
