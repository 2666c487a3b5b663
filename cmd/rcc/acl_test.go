package main

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

func allow(resource kmsg.ACLResourceType, name string, operation kmsg.ACLOperation) kfake.ACL {
	return kfake.ACL{Resource: resource, Name: name, Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: operation, Allow: true}
}

var (
	readTopic     = allow(kmsg.ACLResourceTypeTopic, "orders", kmsg.ACLOperationRead)
	describeTopic = allow(kmsg.ACLResourceTypeTopic, "orders", kmsg.ACLOperationDescribe)
	readGroup     = allow(kmsg.ACLResourceTypeGroup, "billing", kmsg.ACLOperationRead)
)

// aclBroker starts a broker on which alice has only the given ACLs. It also
// returns a superuser's admin client.
func aclBroker(t *testing.T, permissions ...kfake.ACL) (*testServer, *kadm.Client) {
	t.Helper()
	p := fakeBroker(t, kfake.EnableSASL(), kfake.EnableACLs(),
		kfake.Superuser("SCRAM-SHA-256", "root", "root"), kfake.User("SCRAM-SHA-256", "alice", secret, permissions...))
	client, err := kgo.NewClient(kgo.SeedBrokers(p.address), kgo.DefaultProduceTopic("orders"),
		kgo.SASL(scram.Auth{User: "root", Pass: "root"}.AsSha256Mechanism()))
	require.NoError(t, err)
	t.Cleanup(client.Close)
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Value: []byte("first")}).FirstErr())
	return p, kadm.NewClient(client)
}

func TestConsumeWithMissingACLs(t *testing.T) {
	for _, tt := range []struct {
		name   string
		acls   []kfake.ACL
		args   []string
		want   string
		advice string
	}{
		{"all", []kfake.ACL{readTopic, readGroup}, []string{"-g", "billing"}, "", ""},
		{
			"no topic ACL", nil, nil,
			`fetching metadata for topic orders: TOPIC_AUTHORIZATION_FAILED: .*`,
			`check the ACLs: user alice needs READ and DESCRIBE on the topic`,
		},
		{
			"DESCRIBE only",
			[]kfake.ACL{describeTopic},
			nil,
			`topic orders .*: TOPIC_AUTHORIZATION_FAILED: .*`,
			`check the ACLs: user alice needs READ and DESCRIBE on the topic`,
		},
		{
			"no group ACL",
			[]kfake.ACL{readTopic},
			[]string{"-g", "billing"},
			`group billing: GROUP_AUTHORIZATION_FAILED: .*`,
			`check the ACLs: user alice needs READ on the group`,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, _ := aclBroker(t, tt.acls...)
			before := p.conns.Load()
			args := append([]string{"consume", "orders", "-e", "hw", "-b", p.address, "-f", "%v"}, tt.args...)
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			var out, errs bytes.Buffer
			code := run(ctx, append(args, properties(scramLogin...)...), nil, &out, &errs)
			require.NotContains(t, errs.String(), secret)
			if tt.want == "" {
				require.Equal(t, cli.ExitOK, code, &errs)
				require.Equal(t, "first", out.String())
				return
			}
			require.Equal(t, cli.ExitError, code, &errs)
			requireFailure(t, errs.String(), tt.want, tt.advice)
			require.LessOrEqual(t, p.conns.Load()-before, int64(10), "connections")
			t.Log(errs.String())
		})
	}
}

// requireFailure requires stderr to end with its only error line, followed by
// the advice.
func requireFailure(t *testing.T, stderr, want, advice string) {
	t.Helper()
	require.Equal(t, 1, strings.Count(stderr, "error: "), stderr)
	lines := strings.Split(strings.TrimSuffix(stderr, "\n"), "\n")
	require.GreaterOrEqual(t, len(lines), 2, stderr)
	require.Regexp(t, "^rcc: error: "+want+"$", lines[len(lines)-2])
	require.Regexp(t, "^rcc: "+advice+"$", lines[len(lines)-1])
}

func TestRevokedACLEndsRead(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		args    []string
		revoke  func(*kadm.ACLBuilder) *kadm.ACLBuilder
		want    string
		advice  string
		printed string
	}{
		{
			"topic", nil, func(b *kadm.ACLBuilder) *kadm.ACLBuilder { return b.Topics("orders").Operations(kadm.OpRead) },
			`topic orders.*: TOPIC_AUTHORIZATION_FAILED: .*`,
			`check the ACLs: user alice needs READ and DESCRIBE on the topic`, "first",
		},
		{
			"group",
			[]string{"-g", "billing"},
			func(b *kadm.ACLBuilder) *kadm.ACLBuilder { return b.Groups("billing").Operations(kadm.OpRead) },
			`group billing: .*GROUP_AUTHORIZATION_FAILED: .*`,
			`check the ACLs: user alice needs READ on the group`, "first",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, admin := aclBroker(t, readTopic, readGroup)
			m := startConsume(t, append(append([]string{"orders", "-b", p.address, "-f", "%v"}, tt.args...), properties(scramLogin...)...)...)
			require.Eventually(t, func() bool { return m.out.String() == tt.printed }, 20*time.Second, 10*time.Millisecond, &m.errs)
			acl := kadm.NewACLs().Allow("User:alice").AllowHosts("*").ResourcePatternType(kadm.ACLPatternLiteral)
			deleted, err := admin.DeleteACLs(t.Context(), tt.revoke(acl))
			require.NoError(t, err)
			require.Len(t, deleted, 1)
			require.NotEmpty(t, deleted[0].Deleted)

			require.Equal(t, cli.ExitError, m.exitCode(t))
			require.NotContains(t, m.errs.String(), secret)
			require.Contains(t, m.errs.String(), "record delivered", "the summary must still be printed")
			requireFailure(t, m.errs.String(), tt.want, tt.advice)
			t.Log(m.errs.String())
		})
	}
}

// A password change ends the read at the next SASL reauthentication.
func TestFailedReauthenticationEndsRead(t *testing.T) {
	p := fakeBroker(t, kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "alice", secret),
		kfake.BrokerConfigs(map[string]string{"connections.max.reauth.ms": "1500"}))
	var changed atomic.Bool
	p.cluster.ControlKey(int16(kmsg.SASLAuthenticate), func(req kmsg.Request) (kmsg.Response, error, bool) {
		p.cluster.KeepControl()
		if !changed.Load() {
			return nil, nil, false
		}
		resp := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		resp.ErrorCode = kerr.SaslAuthenticationFailed.Code
		return resp, nil, true
	})
	m := startConsume(t, append([]string{"orders", "-b", p.address}, properties(scramLogin...)...)...)
	m.waitForStderr(t, "reading at read_committed")
	changed.Store(true)
	before := p.conns.Load()

	require.Equal(t, cli.ExitError, m.exitCode(t))
	require.NotContains(t, m.errs.String(), secret)
	requireFailure(t, m.errs.String(), `.*: SASL_AUTHENTICATION_FAILED: .*`, `check the username and password of user alice, and .*`)
	require.LessOrEqual(t, p.conns.Load()-before, int64(20), fmt.Sprintf("connections: %d", p.conns.Load()-before))
	t.Log(p.conns.Load()-before, "connections\n", m.errs.String())
}

func TestDemoWithReadOnlyACLFails(t *testing.T) {
	p, _ := aclBroker(t, readTopic)
	var out, errs bytes.Buffer
	code := run(t.Context(), append([]string{"demo", "-b", p.address}, properties(scramLogin...)...), nil, &out, &errs)
	require.Equal(t, cli.ExitError, code, &errs)
	require.NotContains(t, errs.String(), secret)
	requireFailure(t, errs.String(), `create topic rcc-demo-[0-9a-f]{8}: .*AUTHORIZATION_FAILED: .*`, `check the ACLs: user alice needs .*`)
	t.Log(errs.String())
}

func TestTxnListNoticesHiddenIDs(t *testing.T) {
	allIDs := allow(kmsg.ACLResourceTypeTransactionalId, "*", kmsg.ACLOperationDescribe)
	cluster := allow(kmsg.ACLResourceTypeCluster, "kafka-cluster", kmsg.ACLOperationDescribe)
	deny := func(prefix string) kfake.ACL {
		return kfake.ACL{Resource: allIDs.Resource, Name: prefix, Pattern: kmsg.ACLResourcePatternTypePrefixed, Operation: allIDs.Operation}
	}
	for name, tt := range map[string]struct {
		acls []kfake.ACL
		code int
		want string
	}{
		"none hidden":     {[]kfake.ACL{allIDs, cluster}, cli.ExitOK, ""},
		"some denied":     {[]kfake.ACL{allIDs, cluster, deny("app-1")}, cli.ExitOK, "DESCRIBE on all transactional IDs"},
		"all denied":      {[]kfake.ACL{allIDs, cluster, deny("app-")}, 4, "DESCRIBE on all transactional IDs"},
		"unreadable ACLs": {[]kfake.ACL{allIDs, deny("app-1")}, cli.ExitOK, "DESCRIBE on the cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, _ := aclBroker(t, tt.acls...)
			for _, id := range []string{"app-1", "app-2"} {
				producer, err := kgo.NewClient(kgo.SeedBrokers(p.address), kgo.TransactionalID(id),
					kgo.SASL(scram.Auth{User: "root", Pass: "root"}.AsSha256Mechanism()))
				require.NoError(t, err)
				t.Cleanup(producer.Close)
				_, _, err = producer.ProducerID(t.Context())
				require.NoError(t, err)
			}
			var out bytes.Buffer
			code := run(t.Context(), append([]string{"txn", "list", "-b", p.address}, properties(scramLogin...)...), nil, &out, &out)
			require.Equal(t, tt.code, code, &out)
			require.Equal(t, tt.want != "", strings.Contains(unwrap(out.String()), "may be hidden"), &out)
			require.Contains(t, unwrap(out.String()), tt.want)
		})
	}
}
