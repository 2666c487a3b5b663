package harness_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// A stopped scenario can leave members in a group. They block the group's
// deletion until their sessions time out.
func TestCleanupDeletesGroups(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]bool{"member left": true, "member did not leave": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				r := harnesstest.RunCaseOn(t, c, harnesstest.NewCase(func(t *harness.T) {
					p, g, w := t.NewPartition(), t.NewGroup(), t.NewProducer()
					m := g.JoinStatic("a", p)
					if leave {
						defer m.Leave()
					}
					w.CommitOffset(g, p, 1)
					t.Inconclusivef("stopped by the test")
				}))
				require.Equal(t, "stopped by the test", r.Reason)
				groups, err := c.Admin().ListGroups(t.Context())
				require.NoError(t, err)
				require.Empty(t, groups)
				require.Equal(t, 1, r.Made.Groups)
			})
		})
	}
}

func TestCleanupKeepsPreexistingTopic(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		id := harnesstest.RunID(t)
		_, err := c.Admin().CreateTopic(t.Context(), 1, 1, nil, "rcconf-"+id+"-t-01-tv1-0")
		require.NoError(t, err)
		r := harnesstest.Run(t.Context(), t, c, func(config *harness.Options) { config.Prefix = harnesstest.NamePrefix + id + "-" }, harnesstest.NewCase(func(t *harness.T) {
			t.NewPartition()
			t.PreconditionMet()
		})).Results[0]
		require.Equal(t, harness.Inconclusive, r.Outcome)
		require.Contains(t, r.Reason, "TOPIC_ALREADY_EXISTS")
		topics, err := c.Admin().ListTopics(t.Context())
		require.NoError(t, err)
		require.Len(t, topics.Names(), 1)
	})
}

func TestCleanupRemovesCreatedResources(t *testing.T) {
	t.Parallel()
	caseWithOpenTxn := func(then func(*harness.T)) *harness.Case {
		return harnesstest.NewCase(func(t *harness.T) {
			p, w := t.NewPartition(), t.NewProducer()
			w.Write(p, 1)
			t.PreconditionMet()
			then(t)
		})
	}
	for name, then := range map[string]func(*harness.T){
		"after completion":           func(*harness.T) {},
		"after a panic":              func(*harness.T) { panic("oh") },
		"after an inconclusive stop": func(t *harness.T) { t.Inconclusivef("x") },
		"after the time limit":       func(t *harness.T) { t.Sleep(time.Hour, "the end") },
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				s := caseWithOpenTxn(then)
				s.Limit = time.Second
				report := harnesstest.Run(t.Context(), t, c, nil, s)
				require.Empty(t, report.Left)
				requireCleanCluster(t, c)
			})
		})
	}
	t.Run("after the run was interrupted", func(t *testing.T) {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			ctx, cancel := context.WithCancel(t.Context())
			report := harnesstest.Run(ctx, t, c, nil, caseWithOpenTxn(func(t *harness.T) { cancel(); t.Sleep(time.Hour, "the end") }))
			require.Equal(t, harness.Inconclusive, report.Results[0].Outcome)
			require.Empty(t, report.Left)
			requireCleanCluster(t, c)
		})
	})
	t.Run("unless Keep is set", func(t *testing.T) {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			harnesstest.Run(t.Context(), t, c, func(c *harness.Options) { c.Keep = true }, caseWithOpenTxn(func(*harness.T) {}))
			topics, err := c.Admin().ListTopics(t.Context())
			require.NoError(t, err)
			require.Len(t, topics.Names(), 1)
		})
	})
}

func requireCleanCluster(t *testing.T, c *kafkatest.Cluster) {
	t.Helper()
	topics, err := c.Admin().ListTopics(t.Context())
	require.NoError(t, err)
	for _, name := range topics.Names() {
		require.False(t, strings.HasPrefix(name, harnesstest.NamePrefix), name)
	}
	open, err := c.Admin().ListTransactions(t.Context(), nil, []string{"Ongoing"})
	require.NoError(t, err)
	require.Empty(t, open)
}

// Cleanup does not keep retrying if the cluster does not support DeleteTopics.
func TestCleanupReportsUndeletableTopic(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		proxy := harnesstest.NewProxy(t, c, harnesstest.WithoutAPIs(kmsg.DeleteTopics))
		begin := time.Now()
		report := harnesstest.Run(t.Context(), t, c, func(o *harness.Options) { o.ClientOpts = proxy.Options() }, harnesstest.NewCase(writeAndCommit))
		require.Len(t, report.Left, 1)
		require.Contains(t, report.Left[0], "topic rcconf-")
		require.Less(t, time.Since(begin), 8*time.Second)
	})
}

func TestCleanupBatchesDeletions(t *testing.T) {
	t.Parallel()
	requests := map[kmsg.Key]int{}
	count := mutant.Fault{
		Keys: []kmsg.Key{kmsg.DeleteTopics, kmsg.DeleteGroups, kmsg.FindCoordinator}, Request: func(c *mutant.Call) { requests[kmsg.Key(c.Request.Key())]++ },
	}
	_, report := harnesstest.RunWithFault(t, count, func(o *harness.Options) { o.AllowAdmin = true }, harnesstest.NewCase(func(t *harness.T) {
		t.PreconditionMet()
		for range 12 {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			g := t.NewGroup()
			g.Commit(p, 1)
		}
	}))
	require.Equal(t, harness.Pass, report.Results[0].Outcome, report.Results[0].Reason)
	require.Empty(t, report.Left)
	require.Equal(t, 1, requests[kmsg.DeleteTopics])
	require.Equal(t, 1, requests[kmsg.DeleteGroups])
}

// A rejected CreateTopics request creates nothing, so cleanup neither deletes
// nor reports the topic.
func TestCleanupSkipsRejectedTopic(t *testing.T) {
	t.Parallel()
	deletions := 0
	_, report := harnesstest.RunWithFault(t, mutant.Fault{Keys: []kmsg.Key{kmsg.CreateTopics, kmsg.DeleteTopics}, Request: func(c *mutant.Call) {
		switch req := c.Request.(type) {
		case *kmsg.CreateTopicsRequest:
			resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
			resp.Topics = append(resp.Topics, kmsg.CreateTopicsResponseTopic{Topic: req.Topics[0].Topic, ErrorCode: kerr.TopicAuthorizationFailed.Code})
			c.Response = resp
		case *kmsg.DeleteTopicsRequest:
			deletions++
		}
	}}, nil, harnesstest.NewCase(func(t *harness.T) { t.NewTransactionalID(); t.NewGroup(); t.NewPartition() }))
	require.Equal(t, harness.ReasonNotAuthorized, report.Results[0].Reason)
	require.Empty(t, report.Left)
	require.Zero(t, deletions)
}

// If the cluster becomes unreachable, the report lists only resources that may
// exist, not names that were allocated but never used.
func TestCleanupWithUnreachableCluster(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		proxy := harnesstest.NewProxy(t, c, mutant.Fault{})
		useProxy := func(config *harness.Options) {
			config.ClientOpts = proxy.Options()
		}
		var topic, id string
		report := harnesstest.Run(t.Context(), t, c, useProxy, harnesstest.NewCase(func(t *harness.T) {
			t.NewTransactionalID()
			t.NewGroup()
			t.NewTopicName()
			p, w := t.NewPartition(), t.NewProducer()
			w.Write(p, 1)
			topic = p.Topic
			id = w.TransactionalID
			proxy.Close()
		}))
		require.Len(t, report.Left, 2, "%v", report.Left)
		require.Contains(t, report.Left[0], "topic "+topic)
		require.Contains(t, report.Left[1], "transactional ID "+id)
	})
}
