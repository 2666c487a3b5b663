package offsettest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/tlstest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// security is the setting of a listener or a client.
type security struct {
	tls      bool
	password string // empty without SASL
}

// outageKind is one way in which a broker is down.
type outageKind struct {
	kafkatest.Outage
	security         security
	afterAPIVersions bool // Outage.After counts from the end of that response
	silent           bool // instead of Outage
}

func outageKinds() map[string]outageKind {
	dialError := func(err error) kafkatest.Outage {
		return kafkatest.Outage{Dial: &net.OpError{Op: "dial", Net: "tcp", Err: err}}
	}
	kinds := map[string]outageKind{
		"refused dial":      {Outage: dialError(os.NewSyscallError("connect", syscall.ECONNREFUSED))},
		"dial timeout":      {Outage: dialError(os.ErrDeadlineExceeded)},
		"unknown host":      {Outage: dialError(&net.DNSError{Name: "broker", IsNotFound: true})},
		"error of a tunnel": {Outage: kafkatest.Outage{Dial: errors.New("502 Bad Gateway")}},
		"silence":           {silent: true},
	}
	for when, kind := range map[string]outageKind{
		"at once":                  {},
		"within ApiVersions":       {Outage: kafkatest.Outage{After: 10}},
		"after ApiVersions":        {afterAPIVersions: true},
		"within a response":        {Outage: kafkatest.Outage{After: 10}, afterAPIVersions: true},
		"before the TLS handshake": {security: security{tls: true}},
		"within the TLS handshake": {Outage: kafkatest.Outage{After: 10}, security: security{tls: true}},
		"within the SASL login":    {Outage: kafkatest.Outage{After: 10}, afterAPIVersions: true, security: security{password: "secret"}},
	} {
		kinds["close "+when] = kind
		kind.Reset = true
		kinds["reset "+when] = kind
	}
	return kinds
}

// outageTest is a cluster of two brokers, and a partition with one record. Broker 0 leads it.
type outageTest struct {
	*kafkatest.Cluster
	t        *testing.T
	kind     outageKind
	ca       *tlstest.Certificate
	issuedAt time.Time // of the certificates, on the real clock
	opts     []kgo.Opt // of consumers
	producer *kgo.Client
	recovery []func()

	lookupFailed atomic.Bool
}

func withOutageTest(t *testing.T, kind outageKind, test func(*outageTest)) {
	t.Helper()
	t.Parallel()
	ca := tlstest.NewAuthority(t, "CA")
	fake := []kfake.Opt{kfake.SeedTopics(1, rctest.Topic)}
	if kind.security.tls {
		fake = append(fake, kfake.TLS(&tls.Config{Certificates: []tls.Certificate{ca.Issue(t, "broker", "127.0.0.1").Certificate}}))
	}
	if kind.security.password != "" {
		fake = append(fake, kfake.EnableSASL(), kfake.Superuser("PLAIN", "user", kind.security.password))
	}
	now := time.Now()
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2, Fake: fake}, func(t *testing.T, c *kafkatest.Cluster) {
		o := &outageTest{Cluster: c, t: t, kind: kind, ca: ca, issuedAt: now}
		o.opts = o.connectOptions(kind.security)
		var size apiVersionsSize
		o.producer = c.Client(t, append(o.connectOptions(kind.security), kgo.WithHooks(&size), kgo.DisableIdempotentWrite())...)
		o.moveLeader(0)
		o.produce()
		if kind.afterAPIVersions {
			o.kind.After += int(size.Load())
		}
		test(o)
	})
}

type apiVersionsSize struct{ atomic.Int64 }

func (s *apiVersionsSize) OnBrokerRead(_ kgo.BrokerMetadata, key int16, bytes int, _, _ time.Duration, _ error) {
	if kmsg.Key(key) == kmsg.ApiVersions {
		s.Store(int64(bytes))
	}
}

func (o *outageTest) connectOptions(s security) []kgo.Opt {
	opts := append(o.Options(), kgo.DisableClientMetrics())
	if s.tls {
		opts = append(opts, kgo.Dialer(o.dialTLS))
	}
	if s.password != "" {
		opts = append(opts, kgo.SASL(plain.Auth{User: "user", Pass: s.password}.AsMechanism()))
	}
	return opts
}

func (o *outageTest) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := o.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	client := tls.Client(conn, &tls.Config{RootCAs: o.ca.Pool(), ServerName: "127.0.0.1", Time: func() time.Time { return o.issuedAt }})
	if err := client.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return client, nil
}

func (o *outageTest) produce() {
	require.NoError(o.t, o.producer.ProduceSync(o.t.Context(), &kgo.Record{Topic: rctest.Topic}).FirstErr())
}

func (o *outageTest) moveLeader(node int32) {
	require.NoError(o.t, o.Fake().MoveTopicPartition(rctest.Topic, 0, node))
}

// endEpochsAt responds to OffsetForLeaderEpoch, because kfake knows the end of an epoch only once
// a later one has records.
func (o *outageTest) endEpochsAt(end int64) {
	o.Fake().ControlKey(kmsg.OffsetForLeaderEpoch.Int16(), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		o.Fake().KeepControl()
		req := kreq.(*kmsg.OffsetForLeaderEpochRequest)
		resp := req.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
		resp.Topics = []kmsg.OffsetForLeaderEpochResponseTopic{{
			Topic:      rctest.Topic,
			Partitions: []kmsg.OffsetForLeaderEpochResponseTopicPartition{{LeaderEpoch: req.Topics[0].Partitions[0].LeaderEpoch, EndOffset: end}},
		}}
		return resp, nil, true
	})
}

// group returns the option for a group that broker 1 coordinates.
func (o *outageTest) group() kgo.Opt {
	for i := 0; ; i++ {
		if name := fmt.Sprint("g", i); o.Fake().CoordinatorFor(name) == 1 {
			return kgo.ConsumerGroup(name)
		}
	}
}

func (o *outageTest) consumer(opts ...kgo.Opt) *rcconsumer.Consumer {
	c, err := rcconsumer.New(slices.Concat(o.opts, []kgo.Opt{kgo.ConsumeTopics(rctest.Topic), rcconsumer.WithHooks(o)}, opts)...)
	require.NoError(o.t, err)
	o.t.Cleanup(c.Close)
	return c
}

// OnFetchError gets a partition's failures without an error code only from lookups.
func (o *outageTest) OnFetchError(_ string, partition int32, err error) {
	if partition == 0 && !errors.As(err, new(*kerr.Error)) {
		o.lookupFailed.Store(true)
	}
}

func (o *outageTest) takeDown(nodes ...int32) {
	for _, node := range nodes {
		if o.kind.silent {
			o.recovery = append(o.recovery, o.Silence(node))
		} else {
			o.recovery = append(o.recovery, o.Interrupt(node, o.kind.Outage))
		}
	}
}

func (o *outageTest) bringUp() {
	for _, end := range o.recovery {
		end()
	}
}

// poll returns the offsets of a poll, and requires that none of its errors needs action.
func (o *outageTest) poll(c *rcconsumer.Consumer, timeout time.Duration) []int64 {
	fetches := rctest.Poll(c, timeout)
	for _, e := range fetches.Errors() {
		require.False(o.t, rcconsumer.NeedsAction(e.Err), "%v", e.Err)
	}
	return rctest.Offsets(fetches)
}

// requireRecovery ends the outage 3 s after a lookup has failed, and reads the record at offset.
func (o *outageTest) requireRecovery(c *rcconsumer.Consumer, offset int64) {
	rctest.EventuallyWithin(o.t, 3*rctest.Timeout, "a lookup to fail", func() bool {
		require.Empty(o.t, o.poll(c, time.Second))
		return o.lookupFailed.Load()
	})
	o.requireRecoveryAfter(c, 3*time.Second, offset)
}

func (o *outageTest) requireRecoveryAfter(c *rcconsumer.Consumer, outage time.Duration, offset int64) {
	for end := time.Now().Add(outage); time.Now().Before(end); {
		require.Empty(o.t, o.poll(c, time.Until(end)))
	}
	o.bringUp()
	o.produce()
	var got []int64
	rctest.Eventually(o.t, "the record", func() bool {
		got = o.poll(c, time.Second)
		return len(got) > 0
	})
	require.Equal(o.t, offset, got[0])
}

// afterFetch is a hook that runs after each Fetch response.
type afterFetch func()

func (f afterFetch) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if kmsg.Key(key) == kmsg.Fetch && err == nil {
		f()
	}
}

var outageScenarios = map[string]func(*outageTest){
	"start": func(o *outageTest) {
		o.takeDown(0)
		o.requireRecovery(o.consumer(), 0)
	},
	"start without any broker": func(o *outageTest) {
		o.takeDown(0, 1)
		o.requireRecoveryAfter(o.consumer(o.group()), 3*time.Second, 0)
	},
	"rebalance": func(o *outageTest) {
		first := o.consumer(o.group())
		require.NoError(o.t, first.CommitRecords(o.t.Context(), rctest.Read(o.t, first, 1)...))
		o.takeDown(0)
		second := o.consumer(o.group())
		first.Close()
		o.requireRecovery(second, 1)
	},
	"leader change": func(o *outageTest) {
		c := o.consumer()
		rctest.Read(o.t, c, 1)
		o.endEpochsAt(1)
		o.takeDown(1)
		o.moveLeader(1)
		o.requireRecovery(c, 1)
	},
	"topic ID check": func(o *outageTest) {
		byName := kversion.Stable()
		byName.SetMaxKeyVersion(kmsg.Fetch.Int16(), 12)
		down := make(chan struct{})
		interrupt := afterFetch(sync.OnceFunc(func() {
			o.takeDown(0, 1)
			close(down)
		}))
		c := o.consumer(kgo.MaxVersions(byName), kgo.WithHooks(interrupt),
			kgo.ConsumeStartOffset(kgo.NewOffset().At(5)), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		rctest.WaitForSignal(o.t, "OFFSET_OUT_OF_RANGE", down)
		o.requireRecovery(c, 0)
	},
	"session timeout": func(o *outageTest) {
		c := o.consumer(o.group())
		require.NoError(o.t, c.CommitRecords(o.t.Context(), rctest.Read(o.t, c, 1)...))
		o.takeDown(0, 1)
		o.requireRecoveryAfter(c, time.Minute, 1)
	},
}

func TestOutageNeedsNoAction(t *testing.T) {
	kafkatest.NeedsSynctests(t)
	t.Parallel()
	for scenario, run := range outageScenarios {
		for name, kind := range outageKinds() {
			t.Run(scenario+"/"+name, func(t *testing.T) {
				kafkatest.SlowCase(t, 6)
				withOutageTest(t, kind, run)
			})
			if kafkatest.Sampling() && name != "close at once" {
				continue
			}
			t.Run(scenario+"/"+name+", keeping retriable errors", func(t *testing.T) {
				kafkatest.SlowCase(t, 6)
				withOutageTest(t, kind, func(o *outageTest) {
					o.opts = append(o.opts, kgo.KeepRetryableFetchErrors())
					run(o)
				})
			})
		}
	}
}

func TestRejectedCertificateNeedsActionOnlyAfterAMinute(t *testing.T) {
	t.Parallel()
	for name, poll := range map[string]func(*rcconsumer.Consumer, context.Context) error{
		"PollFetches": func(c *rcconsumer.Consumer, ctx context.Context) error { return c.PollFetches(ctx).Err0() },
		"Records": func(c *rcconsumer.Consumer, ctx context.Context) (err error) {
			for _, err = range c.Records(ctx) {
				break
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
				c, err := rcconsumer.New(append(cluster.Options(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics(cluster.Topic(t, kafkatest.TopicConfig{})))...)
				require.NoError(t, err)
				defer c.Close()
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				defer cluster.Interrupt(0, kafkatest.Outage{Dial: &tls.CertificateVerificationError{Err: io.ErrNoProgress}})()
				groupErrors := 0
				for began := time.Now(); time.Since(began) < 90*time.Second; {
					err := poll(c, ctx)
					require.True(t, broker.IsTLS(err), "%v", err)
					require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseAuthentication)
					if age := time.Since(began); age < time.Minute || age > 70*time.Second {
						require.Equal(t, age > time.Minute, rcconsumer.NeedsAction(err), "after %v: %v", age, err)
					}
					if _, ok := err.(*kgo.ErrGroupSession); ok { //nolint:errorlint // programs assert kgo's type
						groupErrors++
					}
				}
				require.Positive(t, groupErrors)
			})
		})
	}
}

// Some wrong settings only close connections, as an outage does, so polls do not return them.
// TestRealLoginFailureIsReportedWithBackoff has the settings that kfake treats unlike Kafka.
func TestWrongSecuritySettingIsReported(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		listener, client security
		otherCA          bool
		cause            rcconsumer.Cause
	}{
		"no TLS":     {listener: security{tls: true}, cause: rcconsumer.CauseUnreachable},
		"no SASL":    {listener: security{password: "secret"}, cause: rcconsumer.CauseUnreachable},
		"unknown CA": {listener: security{tls: true}, client: security{tls: true}, otherCA: true, cause: rcconsumer.CauseAuthentication},
	} {
		t.Run(name, func(t *testing.T) {
			withOutageTest(t, outageKind{security: test.listener}, func(o *outageTest) {
				o.producer.Close()
				if test.otherCA {
					o.ca = tlstest.NewAuthority(o.t, "another CA")
				}
				o.opts = o.connectOptions(test.client)
				c := o.consumer()
				require.Error(o.t, c.Ping(o.t.Context()))
				rctest.Eventually(o.t, "the health cause", func() bool { return slices.Contains(rctest.Causes(c.Health()), test.cause) })
				err := rctest.Poll(c, 10*time.Second).Err()
				require.Equal(o.t, test.cause == rcconsumer.CauseAuthentication, rcconsumer.NeedsAction(err), "%v", err)
			})
		})
	}
}
