package main

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

var groupProtocols = map[string]string{
	"cooperative": "partition.assignment.strategy=cooperative-sticky",
	"eager":       "partition.assignment.strategy=range",
	"KIP-848":     "group.protocol=consumer",
}

// newGroup is a group without commits, on a topic of two partitions.
type newGroup struct {
	t        *testing.T
	cluster  *kafkatest.Cluster
	name     string // of the group and the topic
	protocol string // a property
}

// eachProtocol runs a test with a new group of each protocol.
func eachProtocol(t *testing.T, c *kafkatest.Cluster, test func(*testing.T, *newGroup)) {
	for name, protocol := range groupProtocols {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "KIP-848" && c.Fake() == nil && c.TransactionVersion(t) < 2 {
				t.Skip("needs Kafka 4")
			}
			test(t, &newGroup{t: t, cluster: c, name: c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), protocol: protocol})
		})
	}
}

func fastHeartbeats() kafkatest.Config {
	return kafkatest.Config{Fake: []kfake.Opt{kfake.BrokerConfigs(map[string]string{"group.consumer.heartbeat.interval.ms": "100"})}}
}

func (g *newGroup) args(flags string) []string {
	args := []string{g.name, "-g", g.name, "-b", g.cluster.Addrs()[0], "-f", "%v ", "-X", g.protocol, "-X", "heartbeat.interval.ms=100"}
	return append(args, strings.Fields(flags)...)
}

func (g *newGroup) start(flags string) *consumeRun { return startConsume(g.t, g.args(flags)...) }

// read returns the sorted output of a successful run.
func (g *newGroup) read(flags string) []string {
	m := g.start(flags)
	require.Equal(g.t, cli.ExitOK, m.exitCode(g.t), &m.errs)
	return slices.Sorted(strings.FieldsSeq(m.out.String()))
}

// produce writes the values to both partitions. They are a day old, so a time that is resolved again skips them.
func (g *newGroup) produce(values ...string) {
	batch := kafkatest.Values(values...)
	batch.Timestamp = time.Now().Add(-24 * time.Hour).UnixMilli()
	for p := range int32(2) {
		g.cluster.Produce(g.t, g.name, p, batch)
	}
}

func (g *newGroup) commits() []int64 {
	return []int64{committedOffset(g.cluster.Fake(), g.name, g.name, 0), committedOffset(g.cluster.Fake(), g.name, g.name, 1)}
}

// failStartCommits fails the requests that have the offset 2. A count of -1 means all of them.
func (g *newGroup) failStartCommits(err *kerr.Error, count int) *kfake.FaultHandle {
	return g.cluster.Fake().Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.OffsetCommit}, Group: g.name, Err: err, Count: count,
		When: func(req kmsg.Request) bool {
			return slices.ContainsFunc(req.(*kmsg.OffsetCommitRequest).Topics[0].Partitions, func(p kmsg.OffsetCommitRequestTopicPartition) bool { return p.Offset == 2 })
		},
	})
}

const startFailed = "the commit of the start offsets failed, will retry: "

func TestGroupKeepsItsStart(t *testing.T) {
	t.Parallel()
	twoRuns := func(from string, old ...string) func(*testing.T, *newGroup) {
		return func(t *testing.T, g *newGroup) {
			for _, value := range old {
				g.produce(value)
			}
			require.Empty(t, g.read("-e stable --from "+from))
			g.produce("new")
			require.Equal(t, []string{"new", "new"}, g.read("-e stable --from "+from))
		}
	}
	tests := map[string]func(*testing.T, *newGroup){
		"end":         twoRuns("end", "old"),
		"empty topic": twoRuns("end"),
		"past time":   twoRuns("@-2s", "old"),
		"added partition": func(t *testing.T, g *newGroup) {
			g.produce("old")
			require.Empty(t, g.read("-e stable --from end"))
			addPartition(t, g.cluster, g.name, 2, "a", "b")
			require.Equal(t, []string{"a", "b"}, g.read("-e stable --from -1"))
			addPartition(t, g.cluster, g.name, 3, "c")
			require.Equal(t, []string{"c"}, g.read("-e stable --from @now"))
		},
		"partition without output": func(t *testing.T, g *newGroup) {
			g.produce("old", "a", "b")
			first := g.read("--from -2 -n 1")
			g.produce("c")
			require.ElementsMatch(t, strings.Fields("a a b b c c"), append(first, g.read("--from -2 -e stable")...))
		},
		"interrupt": func(t *testing.T, g *newGroup) {
			g.produce("old")
			m := g.start("--from end")
			m.waitForStderr(t, "assigned: ")
			m.interrupt(t)
			g.produce("new")
			require.Equal(t, []string{"new", "new"}, g.read("--from end -e stable"))
		},
		"another member": func(t *testing.T, g *newGroup) {
			g.produce("old")
			g.start("--from end").waitForStderr(t, "assigned: ")
			// Its own --from would give 0, so a start at 1 is the first member's.
			other := g.start("--from start")
			other.waitForStderr(t, " from 1\n")
		},
	}
	kafkatest.Each(t, fastHeartbeats(), func(t *testing.T, c *kafkatest.Cluster) {
		for name, test := range tests {
			t.Run(name, func(t *testing.T) {
				kafkatest.SlowCase(t, 5)
				t.Parallel()
				eachProtocol(t, c, test)
			})
		}
	})
}

func TestGroupStoresNoMistakenStart(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{})
	for flags, want := range map[string]int64{
		"--from 100 -e stable":  -1,
		"--from 2 -e stable":    -1,
		"--from @+1h -e stable": -1,
		"--from @-1h -e @-2h":   -1,
		"--from end -e 1":       -1,
		"--from end -e 2":       2,
		"--from @-2h -e @-1h":   2,
		"--from end -e @-1h":    2, // a job that prints the new records once they are an hour old
	} {
		t.Run(flags, func(t *testing.T) {
			t.Parallel()
			g := &newGroup{t: t, cluster: c, name: c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), protocol: groupProtocols["cooperative"]}
			g.produce("a", "b")
			require.Empty(t, g.read(flags))
			require.Equal(t, []int64{want, want}, g.commits())
		})
	}
}

func TestSummaryHasTheCommitOfTheStart(t *testing.T) {
	t.Parallel()
	cluster, args := ordersCluster(t, 1)
	cluster.Produce(t, "orders", 0, kafkatest.Values("old"))
	commits := cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Observe: true, Count: -1})
	for range 2 {
		m := startConsume(t, append(args, "--from", "end", "-e", "stable")...)
		require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
		require.Contains(t, m.errs.String(), ", committed 1\nrcc: group g: committed offsets advanced by 0 ")
		require.Equal(t, 1, commits.Hits())
	}
}

func TestFailedCommitOfTheStart(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, fastHeartbeats())
	for name, test := range map[string]func(*testing.T, *newGroup){
		"is retried on exit": func(t *testing.T, g *newGroup) {
			g.failStartCommits(kerr.RebalanceInProgress, 2)
			m := g.start("--from end -e stable -q")
			require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
			require.Contains(t, m.errs.String(), startFailed)
			require.Equal(t, []int64{2, 2}, g.commits())
		},
		"fails the read if it lasts": func(t *testing.T, g *newGroup) {
			g.failStartCommits(kerr.GroupAuthorizationFailed, -1)
			m := g.start("--from end -e stable")
			require.Equal(t, cli.ExitError, m.exitCode(t), &m.errs)
			require.Regexp(t, "final offset commit failed: .*GROUP_AUTHORIZATION_FAILED", m.errs.String())
		},
		"fails the read if the partitions are lost": func(t *testing.T, g *newGroup) {
			fault := g.failStartCommits(kerr.RebalanceInProgress, -1)
			m := g.start("--from end -e stable")
			kafkatest.Wait(t, "the final commit", func(context.Context) (string, bool) { return m.errs.String(), fault.Hits() >= 2 })
			g.cluster.Fake().Fault(kfake.Fault{
				Keys: []kmsg.Key{kmsg.Heartbeat, kmsg.JoinGroup, kmsg.ConsumerGroupHeartbeat}, Group: g.name, Err: kerr.GroupAuthorizationFailed, Count: -1,
			})
			require.Equal(t, cli.ExitError, m.exitCode(t), &m.errs)
			require.Contains(t, m.errs.String(), "was lost before its start was committed")
		},
		"is reported after an interrupt": func(t *testing.T, g *newGroup) {
			fault := g.failStartCommits(kerr.CoordinatorLoadInProgress, -1) // kgo retries this
			m := g.start("--from end")
			kafkatest.Wait(t, "the first commit", func(context.Context) (string, bool) { return m.errs.String(), fault.Hits() >= 1 })
			m.stop()
			m.waitForStderr(t, startFailed)
			fault.Remove()
			require.Equal(t, cli.ExitInterrupted, m.exitCode(t), &m.errs)
			require.Equal(t, []int64{2, 2}, g.commits())
		},
		"is retried after a closed pipe": func(t *testing.T, g *newGroup) {
			g.produce("new")
			g.failStartCommits(kerr.UnknownServerError, 1)
			var errs safeBuffer
			require.Equal(t, cli.ExitOK, run(t.Context(), append([]string{"consume"}, g.args("--from -1")...), nil, &clitest.ShortPipe{Capacity: len("new ")}, &errs), &errs)
			require.Contains(t, errs.String(), startFailed)
			require.Equal(t, []int64{2, 2}, g.commits())
		},
		"causes no rebalance": func(t *testing.T, g *newGroup) {
			g.failStartCommits(kerr.UnknownServerError, -1)
			m := g.start("--from end -n 2")
			m.waitForStderr(t, startFailed)
			g.produce("new")
			require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
			require.Equal(t, "new new ", m.out.String())
			require.Contains(t, m.errs.String(), ", 0 rebalances\n")
		},
		"is retried before another member starts": func(t *testing.T, g *newGroup) {
			g.failStartCommits(kerr.UnknownServerError, 1)
			g.start("--from end").waitForStderr(t, startFailed)
			g.start("--from start").waitForStderr(t, " from 2\n")
		},
		"lowers no commit of this member": func(t *testing.T, g *newGroup) {
			g.failStartCommits(kerr.UnknownServerError, 1)
			m := g.start("--from end -n 1")
			m.waitForStderr(t, startFailed)
			g.cluster.Produce(t, g.name, 0, kafkatest.Values("new"))
			require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
			require.Equal(t, []int64{3, 2}, g.commits())
		},
		"lowers no commit of another member": func(t *testing.T, g *newGroup) {
			fault := g.failStartCommits(kerr.RebalanceInProgress, -1)
			m := g.start("--from end")
			m.waitForStderr(t, startFailed)
			other := g.start("--from 2 -X auto.commit.interval.ms=100")
			other.waitForStderr(t, " from 2\n")
			taken := 0
			if strings.Contains(other.errs.String(), "/1 from 2\n") {
				taken = 1
			}
			g.cluster.Produce(t, g.name, int32(taken), kafkatest.Values("a", "b", "c"))
			kafkatest.Wait(t, "the other member's commit", func(context.Context) (string, bool) { return other.errs.String(), g.commits()[taken] == 5 })
			fault.Remove()
			m.interrupt(t)
			require.NotContains(t, m.errs.String(), "final offset commit failed")
			require.EqualValues(t, 5, g.commits()[taken])
			require.EqualValues(t, 2, g.commits()[1-taken])
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			eachProtocol(t, c, func(t *testing.T, g *newGroup) {
				g.produce("old", "old")
				test(t, g)
			})
		})
	}
}
