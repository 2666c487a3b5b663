package kafkatest

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// User holds SCRAM credentials.
type User struct{ Name, Password string }

// SHA256 returns the user's SCRAM-SHA-256 mechanism.
func (u User) SHA256() sasl.Mechanism { return u.auth().AsSha256Mechanism() }

// SHA512 returns the user's SCRAM-SHA-512 mechanism.
func (u User) SHA512() sasl.Mechanism { return u.auth().AsSha512Mechanism() }

func (u User) auth() scram.Auth { return scram.Auth{User: u.Name, Pass: u.Password} }

// User creates a user with a unique name and password, both SCRAM mechanisms,
// and no ACLs.
func (c *SecuredCluster) User(t testing.TB) User {
	t.Helper()
	u := User{Name: Name(t), Password: "Secret-of-" + Name(t)}
	c.SetPassword(t, u)
	return u
}

var scramMechanisms = []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512}

// SetPassword creates the user or changes its password, and waits until the
// broker accepts the credentials.
func (c *SecuredCluster) SetPassword(t testing.TB, u User) {
	t.Helper()
	for _, m := range scramMechanisms {
		c.alterUser(t, nil, []kadm.UpsertSCRAM{{User: u.Name, Mechanism: m, Iterations: 4096, Password: u.Password}})
	}
	c.waitLogin(t, u, func(err error) bool { return err == nil })
}

// DeleteUser deletes the user and waits until the broker rejects its
// credentials. Existing sessions stay open.
func (c *SecuredCluster) DeleteUser(t testing.TB, u User) {
	t.Helper()
	for _, m := range scramMechanisms {
		c.alterUser(t, []kadm.DeleteSCRAM{{User: u.Name, Mechanism: m}}, nil)
	}
	c.waitLogin(t, u, func(err error) bool { return errors.Is(err, kerr.SaslAuthenticationFailed) })
}

// alterUser sends AlterUserScramCredentials. Brokers reject a request that lists
// a user more than once.
func (c *SecuredCluster) alterUser(t testing.TB, del []kadm.DeleteSCRAM, upsert []kadm.UpsertSCRAM) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	altered, err := c.admin.AlterUserSCRAMs(ctx, del, upsert)
	require.NoError(t, err, "alter user")
	require.NoError(t, altered.Error(), "alter user")
}

// waitLogin authenticates with each SCRAM mechanism until done accepts the
// result.
func (c *SecuredCluster) waitLogin(t testing.TB, u User, done func(error) bool) {
	t.Helper()
	for _, mechanism := range []sasl.Mechanism{u.SHA256(), u.SHA512()} {
		Wait(t, "login of "+u.Name, func(ctx context.Context) (string, bool) {
			client, err := kgo.NewClient(kgo.SeedBrokers(c.ListenerAddrs(SASL)...), kgo.SASL(mechanism), kgo.RequestRetries(0))
			require.NoError(t, err)
			defer client.Close()
			err = client.Ping(ctx)
			return fmt.Sprint(err), done(err)
		})
	}
}

// ACL is a permitted operation on a resource.
type ACL struct {
	resource kmsg.ACLResourceType
	name     string
	op       kadm.ACLOperation
}

// OnTopic returns the ACL that allows op on a topic.
func OnTopic(op kadm.ACLOperation, topic string) ACL {
	return ACL{kmsg.ACLResourceTypeTopic, topic, op}
}

// OnGroup returns the ACL that allows op on a consumer group.
func OnGroup(op kadm.ACLOperation, group string) ACL {
	return ACL{kmsg.ACLResourceTypeGroup, group, op}
}

// OnTransactionalID returns the ACL that allows op on a transactional ID.
func OnTransactionalID(op kadm.ACLOperation, id string) ACL {
	return ACL{kmsg.ACLResourceTypeTransactionalId, id, op}
}

// OnCluster returns the ACL that allows op on the cluster.
func OnCluster(op kadm.ACLOperation) ACL {
	return ACL{kmsg.ACLResourceTypeCluster, "kafka-cluster", op}
}

// String formats the ACL as Kafka's tools do.
func (acl ACL) String() string { return fmt.Sprintf("%v %v:%s", acl.op, acl.resource, acl.name) }

// builder binds the ACL to a user. The result also serves as an exact-match
// filter.
func (acl ACL) builder(user string) *kadm.ACLBuilder {
	b := kadm.NewACLs().Allow("User:" + user).AllowHosts("*").Operations(acl.op).ResourcePatternType(kadm.ACLPatternLiteral)
	switch acl.resource {
	case kmsg.ACLResourceTypeGroup:
		return b.Groups(acl.name)
	case kmsg.ACLResourceTypeTransactionalId:
		return b.TransactionalIDs(acl.name)
	case kmsg.ACLResourceTypeCluster:
		return b.Clusters()
	default:
		return b.Topics(acl.name)
	}
}

// Grant creates ACLs for a user and waits until the broker applies them.
func (c *SecuredCluster) Grant(t testing.TB, user string, acls ...ACL) {
	t.Helper()
	for _, acl := range acls {
		c.alterACL(t, user, acl, true)
	}
}

// Revoke deletes a user's ACLs and waits until the broker applies the change.
func (c *SecuredCluster) Revoke(t testing.TB, user string, acls ...ACL) {
	t.Helper()
	for _, acl := range acls {
		c.alterACL(t, user, acl, false)
	}
}

func (c *SecuredCluster) alterACL(t testing.TB, user string, acl ACL, present bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	var err error
	if present {
		_, err = c.admin.CreateACLs(ctx, acl.builder(user))
	} else {
		_, err = c.admin.DeleteACLs(ctx, acl.builder(user))
	}
	require.NoError(t, err, "ACL %v for %s", acl, user)
	c.waitACL(t, user, acl, present)
}

// waitACL polls DescribeAcls, because the broker's authorizer sees a change only
// after the controller commits it.
func (c *SecuredCluster) waitACL(t testing.TB, user string, acl ACL, present bool) {
	t.Helper()
	Wait(t, fmt.Sprintf("ACL %v for %s to have present=%v", acl, user, present), func(ctx context.Context) (string, bool) {
		results, err := c.admin.DescribeACLs(ctx, acl.builder(user))
		if err != nil || len(results) != 1 || results[0].Err != nil {
			return fmt.Sprint(err, results), false
		}
		return fmt.Sprint(results[0].Described), len(results[0].Described) > 0 == present
	})
}
