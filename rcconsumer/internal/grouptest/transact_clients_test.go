package grouptest

import (
	"context"
	"encoding/json"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// sessionPlugin initializes itself in OnNewClient, as kprom does.
type sessionPlugin struct {
	sasl.Mechanism
	client                                   atomic.Pointer[kgo.Client]
	created, closed, mechanismClosed         atomic.Int32
	polls, joins, endTxns, beforeInitialized atomic.Int32
}

func (p *sessionPlugin) OnNewClient(cl *kgo.Client)  { p.created.Add(1); p.client.Store(cl) }
func (p *sessionPlugin) OnClientClosed(*kgo.Client)  { p.closed.Add(1) }
func (p *sessionPlugin) OnPollStart(context.Context) { p.polls.Add(1) }
func (p *sessionPlugin) Close()                      { p.mechanismClosed.Add(1) }

func (p *sessionPlugin) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, _ kgo.BrokerE2E) {
	switch {
	case p.client.Load() == nil:
		p.beforeInitialized.Add(1)
	case key == kmsg.SyncGroup.Int16():
		p.joins.Add(1)
	case key == kmsg.EndTxn.Int16():
		p.endTxns.Add(1)
	}
}

func TestTransactSessionLooksLikeOneClientToPlugins(t *testing.T) {
	plugin := new(sessionPlugin)
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Read("abc")
		e.RequireCommit()
		require.Same(t, e.Client().Kgo(), plugin.client.Load())
		e.Close()
		for name, count := range map[string]*atomic.Int32{
			"OnNewClient": &plugin.created, "OnClientClosed": &plugin.closed, "OnPollStart": &plugin.polls,
			"SyncGroup": &plugin.joins, "EndTxn": &plugin.endTxns,
		} {
			require.EqualValues(t, 1, count.Load(), name)
		}
		require.Zero(t, plugin.beforeInitialized.Load())
	}, kgo.WithHooks(plugin))
}

func TestTransactSessionClosesSASLMechanismOnce(t *testing.T) {
	plugin := &sessionPlugin{Mechanism: plain.Auth{User: "user", Pass: "pass"}.AsMechanism()}
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Start(kgo.SASL(plugin))
		e.Close()
		require.EqualValues(t, 1, plugin.mechanismClosed.Load())
	})
}

func TestTransactSessionHasOneGroupMember(t *testing.T) {
	kafkatest.Slow(t)
	for name, opts := range map[string][]kgo.Opt{
		"regex":       {kgo.ConsumeRegex(), kgo.ConsumeExcludeTopics("^internal")},
		"static":      {kgo.InstanceID("one")},
		"KIP-848":     {kgo.ServerSideBalancer()},
		"blocking":    {kgo.BlockRebalanceOnPoll(), kgo.RebalanceTimeout(5 * time.Second)},
		"small reads": {kgo.FetchMaxBytes(1 << 20), kgo.BrokerMaxReadBytes(2 << 20)},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
				e.Read("a")
				e.RequireCommit()
				e.Copy("bc")
				e.RequireCommit()
				e.AbortUpstream()
				e.RequireOutput("bc")
				require.Len(t, e.Cluster.Fake().GroupInfo(e.Group).Members, 1)
				member, _ := e.Client().Kgo().GroupMetadata()
				require.Empty(t, member)
			}, opts...)
		})
	}
}

// kadm.Client.Close closes the kgo client that it was given.
func TestClosingKgoClosesTransactSession(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Read("abc")
		e.Client().Kgo().Close()
		require.True(t, e.PollFetches(t.Context()).IsClientClosed())
		require.Empty(t, e.Cluster.Fake().GroupInfo(e.Group).Members)
	})
}

func TestTransactSessionForwardsToBothClients(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		c := e.Client()
		e.Copy("abc")
		e.RequireCommit()
		leader, _, _ := c.PartitionLeader(e.Out, 0)
		require.Zero(t, leader)
		c.PurgeTopicsFromClient(e.In, e.Out)
		leader, _, _ = c.PartitionLeader(e.Out, 0)
		require.EqualValues(t, -1, leader)
		require.Empty(t, c.GetConsumeTopics())
		require.NoError(t, c.UpdateSeedBrokers(e.Cluster.Addrs()[0], e.Cluster.Addrs()[0]))
		require.Len(t, c.SeedBrokers(), 2)
		require.Len(t, c.Kgo().SeedBrokers(), 2)
	})
}

func TestRealTransactSessionNeedsOnlyLiteralACLs(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	user, e := c.User(t), rctest.NewETL(t, c.Cluster, kgo.ConsumeTopics())
	e.Close()
	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpRead, e.In), kafkatest.OnTopic(kadm.OpWrite, e.Out),
		kafkatest.OnGroup(kadm.OpRead, e.Group), kafkatest.OnTransactionalID(kadm.OpWrite, e.Group))
	for _, versions := range []*kversion.Versions{kversion.Stable(), kversion.V3_9_0()} {
		e.Start(kgo.SeedBrokers(c.ListenerAddrs(kafkatest.SASL)...), kgo.SASL(user.SHA256()), kgo.MaxVersions(versions))
		e.Read("a")
		e.RequireCommit()
		e.Copy("bc")
		e.RequireCommit()
		e.AbortUpstream()
		e.WaitCommitted(c.WaitEndOffsets(t, e.In, 1)[0])
		e.Close()
		c.Produce(t, e.In, 0, kafkatest.Values("a", "b", "c"))
	}
}

// The session of commit b127afe wrote this fixture on Kafka 4.4.0, for the input of
// NewETL. Do not regenerate it.
func TestTransactSessionResumesFromReleasedOffsets(t *testing.T) {
	data, err := os.ReadFile("testdata/released-offsets.json")
	require.NoError(t, err)
	var released map[string]kadm.Offset
	require.NoError(t, json.Unmarshal(data, &released))
	require.Len(t, released, 3)
	for name, stored := range released {
		t.Run(name, func(t *testing.T) {
			rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
				e.AbortUpstream()
				e.AbortUpstream()
				var offsets kadm.Offsets
				stored.Topic = e.In
				stored.TopicID = e.Cluster.TopicID(t, e.In)
				offsets.Add(stored)
				require.NoError(t, e.Cluster.Admin().CommitAllOffsets(t.Context(), e.Group, offsets))
				e.Client().AddConsumeTopics(e.In)
				if rest := "abc"[min(stored.At, 3):]; rest != "" {
					e.Copy(rest)
					e.RequireCommit()
					stored.Metadata, _ = e.Client().GroupMetadata()
				}
				require.Equal(t, stored.Metadata, e.WaitCommitted(8))
			}, kgo.ConsumeTopics())
		})
	}
}
