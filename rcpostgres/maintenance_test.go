//go:build linux

package rcpostgres

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestLoginGraceIsTheConsumers(t *testing.T) { require.Equal(t, broker.LoginGrace, loginGrace) }

func TestRealConflictingOptionIsNoRejectedLogin(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	ctx, cancel := context.WithTimeout(t.Context(), loginGrace/2)
	defer cancel()
	for _, opt := range []kgo.Opt{kgo.BlockRebalanceOnPoll(), kgo.WithContext(ctx)} {
		b.db.Exec("DELETE FROM kafka_offsets") // only a new group connects before its first worker
		sink, err := service{apply: insertOffsets}.newSink(poolConfig(t, b.url), b.topic, append(b.kafka.Options(), opt)...)
		require.NoError(t, err)
		require.ErrorContains(t, sink.Run(ctx), "conflicting options")
	}
}

// secrets are the credentials of clients, which a test can make wrong.
type secrets struct {
	certs *kafkatest.Certificates
	user  kafkatest.User

	wrongPasswords                      atomic.Int64 // how many more logins have one
	tokenDown, unknownCA, unknownClient atomic.Bool

	mu    sync.Mutex
	conns []net.Conn
}

func (s *secrets) login(context.Context) (scram.Auth, error) {
	switch {
	case s.tokenDown.Load():
		return scram.Auth{}, errors.New("the token endpoint has responded with status 503")
	case s.wrongPasswords.Add(-1) >= 0:
		return scram.Auth{User: s.user.Name, Pass: "old"}, nil
	default:
		return scram.Auth{User: s.user.Name, Pass: s.user.Password}, nil
	}
}

func (s *secrets) dial(ctx context.Context, network, address string) (net.Conn, error) {
	config := kafkatest.ClientTLS(s.certs.CA)
	if s.unknownCA.Load() {
		config = kafkatest.ClientTLS(s.certs.UnknownCA)
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if s.unknownClient.Load() {
			return &s.certs.UnknownClient.Certificate, nil
		}
		return &s.certs.Client.Certificate, nil
	}
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, network, address)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.conns = append(s.conns, conn)
	}
	return conn, err
}

func (s *secrets) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.conns {
		_ = conn.Close()
	}
	s.conns = nil
}

// copier is a running service that copies the values of the bank's topic.
type copier struct {
	name, group string
	result      chan error
	copies      func() []string
	mayRepeat   bool
}

// startCopiers starts a worker with dead letters, a transform for each transaction version, and a sink.
func (b *bank) startCopiers(ctx context.Context, t *testing.T, listener string, connect ...kgo.Opt) (all []*copier) {
	add := func(name string, copies func(output string) []string, create func(output string, opts []kgo.Opt) (func(context.Context) error, error)) {
		output := b.kafka.Topic(t, kafkatest.TopicConfig{Replication: 3})
		c := &copier{name + " over " + listener, output, make(chan error, 1), func() []string { return copies(output) }, name == "worker"}
		log := slog.New(slog.NewTextHandler(t.Output(), nil)).With("service", c.name)
		run, err := create(output, append(slices.Clip(connect), kgo.ConsumerGroup(output), kgo.ConsumeTopics(b.topic), rcconsumer.WithSlog(log)))
		require.NoError(t, err)
		go func() { c.result <- run(ctx) }()
		all = append(all, c)
	}
	inTopic := func(output string) []string { return servicetest.Values(t, b.kafka, output) }

	add("worker", inTopic, func(output string, opts []kgo.Opt) (func(context.Context) error, error) {
		giveUp := func(context.Context, *kgo.Record) error { return rcworker.Permanent(errors.New("malformed")) }
		w, err := rcworker.New(rcworker.Config{Handle: giveUp, Retries: -1, DeadLetterTopic: output, Concurrency: 8, Order: rcworker.Unordered}, opts...)
		return w.Run, err
	})
	for name, versions := range map[string]*kversion.Versions{"transform": kversion.Stable(), "transform of 3.9": kversion.V3_9_0()} {
		add(name, inTopic, func(output string, opts []kgo.Opt) (func(context.Context) error, error) {
			w, err := rcworker.New(rcworker.Config{Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
				return []*kgo.Record{{Topic: output, Value: r.Value}}, nil
			}}, append(opts, kgo.TransactionalID(output), kgo.MaxVersions(versions))...)
			return w.Run, err
		})
	}
	inTable := func(output string) []string {
		return strings.Fields(b.db.Exec("SELECT id FROM payments WHERE account = '" + output + "'"))
	}
	add("sink", inTable, func(output string, opts []kgo.Opt) (func(context.Context) error, error) {
		sink, err := New(poolConfig(t, b.url), configOf[pgx.Tx](service{apply: func(exec execFunc, records []*kgo.Record) (err error) {
			for _, r := range records {
				err = errors.Join(err, exec("INSERT INTO payments VALUES ($1::text::bigint, $2, 0)", string(r.Value), output))
			}
			return err
		}}), opts...)
		return sink.Run, err
	})
	return all
}

func TestRealServicesOutlastMaintenance(t *testing.T) {
	c := kafkatest.Secured(t, kafkatest.Config{Nodes: 3, Private: true, Control: true, Settings: map[string]string{"allow.everyone.if.no.acl.found": "true"}})
	b := bankOn(t, c.Cluster, c.Topic(t, kafkatest.TopicConfig{Partitions: 3, Replication: 3}))
	s := &secrets{certs: c.Certificates, user: c.User(t)}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	password := []kgo.Opt{kgo.SeedBrokers(c.ListenerAddrs(kafkatest.SASLOverTLS)...), kgo.Dialer(s.dial), kgo.SASL(scram.Sha512(s.login))}
	withPassword := b.startCopiers(ctx, t, "SCRAM", password...)
	others := slices.Concat(b.startCopiers(ctx, t, "plaintext", c.Options()...), // only that listener can move
		b.startCopiers(ctx, t, "mutual TLS", kgo.SeedBrokers(c.ListenerAddrs(kafkatest.MutualTLS)...), kgo.Dialer(s.dial)))
	all := slices.Concat(withPassword, others)

	producer := c.Client(t, kgo.DefaultProduceTopic(b.topic), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	var written []string
	write := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); <-time.After(100 * time.Millisecond) {
			written = append(written, strconv.Itoa(len(written)))
			producer.Produce(ctx, kgo.StringRecord(written[len(written)-1]), nil)
		}
	}
	requireProgress := func(event string) {
		t.Log("after", event)
		write(time.Second)
		require.NoError(t, producer.Flush(ctx))
		for _, service := range all {
			require.Empty(t, service.result, "%s has stopped at %s", service.name, event)
			servicetest.AwaitNoLag(t, c.Cluster, service.group, b.topic)
		}
		write(time.Second) // so that the next event meets transactions
	}
	during := func(d time.Duration, fault *atomic.Bool) {
		fault.Store(true)
		s.cut()
		write(d)
		fault.Store(false)
	}
	setMinISR := func(n string) {
		topics, err := c.Admin().ListTopicsWithInternal(ctx)
		require.NoError(t, err)
		_, err = c.Admin().AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: "min.insync.replicas", Value: &n}}, slices.DeleteFunc(topics.Names(), func(name string) bool { return name == b.topic })...)
		require.NoError(t, err)
	}
	requireProgress("the start")

	s.wrongPasswords.Store(int64(len(withPassword)))
	s.cut()
	requireProgress("single rejected logins")
	s.wrongPasswords.Store(1 << 30)
	s.cut()
	write(25 * time.Second)
	s.wrongPasswords.Store(0)
	requireProgress("a wrong password")
	during(25*time.Second, &s.tokenDown)
	requireProgress("an outage of the token endpoint")
	during(25*time.Second, &s.unknownClient)
	requireProgress("a rejected client certificate")

	for i, node := range c.Local().Nodes() {
		s.unknownCA.Store(i == 0) // the new CA reaches the clients after the first restart
		require.NoError(t, node.Stop(ctx))
		if i == 2 {
			require.NoError(t, node.Move())
		}
		require.NoError(t, node.Start(ctx))
		write(5 * time.Second)
		s.unknownCA.Store(false)
		c.WaitInSync(t)
	}
	requireProgress("a rolling restart with a new certificate and a new address")

	setMinISR("3")
	require.NoError(t, c.Local().Node(1).Stop(ctx))
	write(25 * time.Second)
	setMinISR("1")
	require.NoError(t, c.Local().Node(1).Start(ctx))
	requireProgress("too few in-sync replicas")

	require.NoError(t, producer.Flush(ctx))
	slices.Sort(written)
	for _, service := range all {
		servicetest.AwaitNoLag(t, c.Cluster, service.group, b.topic)
		copies := slices.Sorted(slices.Values(service.copies()))
		if service.mayRepeat {
			copies = slices.Compact(copies)
		}
		require.Equal(t, written, copies, service.name)
	}

	s.wrongPasswords.Store(1 << 30)
	s.cut()
	began := time.Now()
	for _, service := range b.startCopiers(ctx, t, "SCRAM, at the start", password...) {
		require.ErrorContains(t, <-service.result, kerr.SaslAuthenticationFailed.Message, service.name)
	}
	require.Less(t, time.Since(began), 30*time.Second)
	for _, service := range withPassword {
		require.ErrorIs(t, <-service.result, kerr.SaslAuthenticationFailed, service.name)
		require.Greater(t, time.Since(began), time.Minute)
	}
	stop()
	for _, service := range others {
		require.NoError(t, <-service.result, service.name)
	}
}

// A crash of the database makes the sink start a new worker, which has not seen a login succeed.
func TestRealNewWorkerOutlastsRejectedLogins(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{})
	b := bankOn(t, c, c.Topic(t, kafkatest.TopicConfig{}))
	b.payTen()
	var rejecting atomic.Bool
	r := b.runGroup(t, service{apply: insertOffsets}, b.topic, kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		if rejecting.Load() {
			return nil, &tls.CertificateVerificationError{Err: errors.New("unknown authority")}
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}))
	servicetest.AwaitNoLag(t, c, b.topic, b.topic)

	rejecting.Store(true)
	b.db.Exec("BEGIN; TRUNCATE payments; UPDATE kafka_offsets SET next_offset = 0, leader_epoch = -1; COMMIT")
	r.awaitLog("starting again after a rejected login")
	rejecting.Store(false)
	b.db.Await("SELECT count(*) = 10 FROM payments")
	require.NoError(t, r.stop())
}
