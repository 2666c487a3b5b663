package systemtest

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// clientRecorder records a client's connections, requests, errors and log output.
type clientRecorder struct {
	mu       sync.Mutex
	dials    []error // result of each connection attempt
	requests map[int16]int
	errs     []error // passed to OnFetchError
	log      bytes.Buffer
}

func newClientRecorder() *clientRecorder { return &clientRecorder{requests: map[int16]int{}} }

// opts returns options that attach the recorder and restore kgo's default
// MetadataMinAge.
func (r *clientRecorder) opts() []kgo.Opt {
	return []kgo.Opt{
		kgo.WithHooks(r), kgo.WithLogger(kgo.BasicLogger(r, kgo.LogLevelDebug, nil)), kgo.MetadataMinAge(5 * time.Second),
	}
}

func (r *clientRecorder) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(b)
}

func (r *clientRecorder) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dials = append(r.dials, err)
}

func (r *clientRecorder) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests[key]++
}

func (r *clientRecorder) OnFetchError(_ string, _ int32, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.errs = append(r.errs, err)
}

// connections returns the number of connection attempts.
func (r *clientRecorder) connections() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.dials)
}

// sent returns the number of requests, including SASL requests.
func (r *clientRecorder) sent() (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, count := range r.requests {
		n += count
	}
	return n
}

// fetches returns the number of Fetch requests.
func (r *clientRecorder) fetches() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests[int16(kmsg.Fetch)]
}

// requestSummary formats the number of requests per API.
func (r *clientRecorder) requestSummary() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []string
	for _, key := range slices.Sorted(maps.Keys(r.requests)) {
		all = append(all, fmt.Sprintf("%s:%d", kmsg.NameForKey(key), r.requests[key]))
	}
	return strings.Join(all, " ")
}

// sawError reports whether OnFetchError received a matching error.
func (r *clientRecorder) sawError(is func(error) bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.errs, is)
}

// failures formats the errors that OnFetchError received.
func (r *clientRecorder) failures() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return fmt.Sprint(r.errs)
}

// logCount returns the number of occurrences of text in the log.
func (r *clientRecorder) logCount(text string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Count(r.log.String(), text)
}

// requireNoSecrets requires that no secret appears, raw or encoded, in the log,
// the errors or the extra strings.
func (r *clientRecorder) requireNoSecrets(t *testing.T, secrets []string, more ...string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	require.NotEmpty(t, r.log.String(), "no log output was captured")
	all := append(slices.Clone(more), r.log.String())
	for _, err := range slices.Concat(r.dials, r.errs) {
		all = append(all, fmt.Sprint(err))
	}
	for _, secret := range secrets {
		b := []byte(secret)
		for _, form := range []string{secret, base64.StdEncoding.EncodeToString(b), hex.EncodeToString(b), fmt.Sprintf("%d", b)} {
			for _, text := range all {
				require.False(t, strings.Contains(text, form), "leaked a secret:\n%s", text)
			}
		}
	}
}

// authMethod is a listener and the credentials to connect to it.
type authMethod struct {
	name      string
	opts      []kgo.Opt
	principal string // empty if no ACLs are needed
	secrets   []string
}

func listenerOpts(c *kafkatest.SecuredCluster, l kafkatest.Listener, opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.SeedBrokers(c.ListenerAddrs(l)...)}, opts...)
}

func plainAuth(user, password string) kgo.Opt {
	return kgo.SASL(saslplain.Auth{User: user, Pass: password}.AsMechanism())
}

// authMethods returns the TLS and SASL configurations of the secured cluster.
func authMethods(t *testing.T, c *kafkatest.SecuredCluster) []authMethod {
	t.Helper()
	certs, first, second := c.Certificates, c.User(t), c.User(t)
	withTLS := kgo.DialTLSConfig(kafkatest.ClientTLS(certs.CA))
	_, key := certs.Client.PEM(t)
	byScram := func(name string, u kafkatest.User, m sasl.Mechanism, l kafkatest.Listener, opts ...kgo.Opt) authMethod {
		return authMethod{name, listenerOpts(c, l, append(opts, kgo.SASL(m))...), u.Name, []string{u.Password}}
	}
	return []authMethod{
		{"TLS", listenerOpts(c, kafkatest.TLS, withTLS), "", nil},
		{
			"mutual TLS", listenerOpts(c, kafkatest.MutualTLS, kgo.DialTLSConfig(kafkatest.ClientTLS(certs.CA, certs.Client))),
			kafkatest.ClientName,
			[]string{strings.Split(key, "\n")[1]},
		},
		{
			"PLAIN over TLS", listenerOpts(c, kafkatest.SASLOverTLS, withTLS, plainAuth(kafkatest.PlainUser, kafkatest.PlainPassword)),
			kafkatest.PlainUser,
			[]string{kafkatest.PlainPassword},
		},
		byScram("SCRAM-SHA-256 over TLS", first, first.SHA256(), kafkatest.SASLOverTLS, withTLS),
		byScram("SCRAM-SHA-512 over TLS", second, second.SHA512(), kafkatest.SASLOverTLS, withTLS),
		byScram("SCRAM-SHA-512", second, second.SHA512(), kafkatest.SASL),
	}
}

// runConcurrently runs subtests concurrently regardless of -parallel, because
// they mostly wait.
func runConcurrently(t *testing.T, tests map[string]func(*testing.T)) {
	t.Helper()
	var all sync.WaitGroup
	for name, test := range tests {
		all.Go(func() { t.Run(name, test) })
	}
	all.Wait()
}

// addConsumerTests adds check to tests, once for a direct consumer or, if
// grouped is set, once per group protocol.
func addConsumerTests(
	tests map[string]func(*testing.T), c *kafkatest.SecuredCluster, name string, grouped bool,
	check func(*testing.T, *kafkatest.SecuredCluster, []kgo.Opt),
) {
	if !grouped {
		tests[name] = func(t *testing.T) { check(t, c, nil) }
		return
	}
	for protocol, opts := range protocols(c.Cluster) {
		tests[name+", "+protocol] = func(t *testing.T) { check(t, c, opts) }
	}
}

// newRecordedConsumer returns a consumer with a clientRecorder attached.
func newRecordedConsumer(t *testing.T, c *kafkatest.SecuredCluster, opts ...kgo.Opt) (*rcconsumer.Consumer, *clientRecorder) {
	t.Helper()
	r := newClientRecorder()
	return rctest.NewConsumer(t, c.Cluster, append(r.opts(), opts...)...), r
}
