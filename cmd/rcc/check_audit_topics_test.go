package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

func TestAuditAllTopicsFlags(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	b := "-b=" + c.Addrs()[0]
	none := auditJSON(t, cli.ExitUndecided, "--all-topics", b)
	require.Contains(t, none.Summary, "no topic to check")
	require.NotNil(t, none.Partitions, "jq cannot iterate over null")

	_, secondDay := abortedThenCommitted(t, c)
	abortedThenCommitted(t, c)
	for _, from := range []string{secondDay, "-3"} {
		report := auditJSON(t, cli.ExitOK, "--all-topics", b, "--replicas", "--rate=10", "--from", from)
		require.Len(t, report.Partitions, 4)
		require.EqualValues(t, 3, report.Partitions[2].From)
	}
	for _, arg := range []string{"orders", "-p0", "--from=3", "--from=+3", "--until=3"} {
		requireExit(t, cli.ExitUsage, "check", "audit", "--all-topics", b, arg)
	}
}

func TestAuditAllTopicsSkipsOnlyInternalAndDeniedOnes(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	abortedThenCommitted(t, c)
	listing, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c.Client(t)) // without authorized operations
	require.NoError(t, err)
	listing.Topics = append(listing.Topics,
		kmsg.MetadataResponseTopic{Topic: new("internal"), IsInternal: true},
		kmsg.MetadataResponseTopic{Topic: new("denied"), AuthorizedOperations: 1 << kmsg.ACLOperationDescribe},
		kmsg.MetadataResponseTopic{Topic: new("deleted")},
		kmsg.MetadataResponseTopic{Topic: new("failing"), ErrorCode: kerr.LeaderNotAvailable.Code},
	)
	c.Fake().ControlKey(kmsg.Metadata.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		return listing, nil, req.(*kmsg.MetadataRequest).IncludeTopicAuthorizedOperations
	})
	report := auditJSON(t, cli.ExitUndecided, "--all-topics", "-b", c.Addrs()[0])
	require.Equal(t, &checkreport.AuditScope{Selected: 3, WithoutRead: []string{"denied"}, ACLsMayHideOthers: true}, report.AllTopics)
	require.Contains(t, report.Summary, "1 pass, 0 fail, 2 inconclusive, 1 empty")
}

func TestRealAuditAllTopicsUnderACLs(t *testing.T) {
	c := kafkatest.Secured(t, kafkatest.Config{})
	var readable, visible, hidden string
	for _, topic := range []*string{&readable, &visible, &hidden} {
		*topic = c.Topic(t, kafkatest.TopicConfig{})
		c.Produce(t, *topic, 0, kafkatest.Values("v"))
	}
	user := c.User(t)
	args := append([]string{"--all-topics", "--replicas", "-b", c.ListenerAddrs(kafkatest.SASL)[0]},
		properties("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256", "sasl.username="+user.Name, "sasl.password="+user.Password)...)
	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpWrite, visible))
	require.Empty(t, auditJSON(t, cli.ExitUndecided, args...).Partitions)

	c.Grant(t, user.Name, kafkatest.OnTopic(kadm.OpRead, readable))
	report := auditJSON(t, cli.ExitOK, args...)
	t.Log(report.Text(checkreport.Style{Width: 120}))
	require.Equal(t, &checkreport.AuditScope{Selected: 1, WithoutRead: []string{visible}, ACLsMayHideOthers: true}, report.AllTopics)
	require.Equal(t, readable, report.Partitions[0].Topic)
}

func TestRealAuditOf300Topics(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Control: true, Version: localkafka.DefaultVersion})
	faulty := c.OmitTransactions(t, rand.New(rand.NewPCG(testseed.Add(t, 0), 0)), 1, 3)
	topics := make([]string, 299)
	for i := range topics {
		topics[i] = fmt.Sprint("topic-", i)
	}
	created, err := c.Admin().CreateTopics(t.Context(), 1, 2, map[string]*string{"segment.index.bytes": new("65536")}, topics...)
	require.NoError(t, err)
	require.NoError(t, created.Error())
	for _, topic := range topics {
		c.WaitLeader(t, topic, 0, kafkatest.AnyLeader)
	}
	producer := c.Client(t, kgo.TransactionalID(kafkatest.Name(t)))
	for _, outcome := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		var records []*kgo.Record
		for _, topic := range topics {
			records = append(records, &kgo.Record{Topic: topic})
		}
		require.NoError(t, producer.BeginTransaction())
		require.NoError(t, producer.ProduceSync(t.Context(), records...).FirstErr())
		require.NoError(t, producer.EndTransaction(t.Context(), outcome))
	}
	for _, topic := range topics {
		c.WaitLSO(t, topic, 0, 4)
		c.WaitISR(t, topic, 0, c.Partition(t, topic, 0).Replicas...)
	}
	auditAll := func(code int, args ...string) string {
		text := string(requireExit(t, code, append([]string{"check", "audit", "--all-topics", "-b", c.Addrs()[0]}, args...)...))
		t.Log(text)
		require.Less(t, strings.Count(text, "\n"), 60)
		return text
	}
	require.Contains(t, auditAll(cli.ExitOK), "300 pass, 0 fail, 0 inconclusive, 0 empty")
	require.Regexp(t, fmt.Sprintf(`\n3 +%s/0 +follower +%s +rcc segment verify LOG_DIR/%[1]s-0\n`, faulty, audit.OmittedTransactions), auditAll(cli.ExitFindings, "--replicas"))

	c.Reassign(t, topics[0], 0, []int32{3})
	require.NoError(t, c.Local().Node(2).Stop(t.Context()))
	require.Contains(t, auditAll(cli.ExitUndecided), "299 pass, 0 fail, 1 inconclusive")
}
