package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// failureTimeout is the time within which a rejected command must exit.
const failureTimeout = 10 * time.Second

// login is a client properties file and the listener to use it with.
type login struct {
	name     string
	listener kafkatest.Listener
	lines    []string
	want     string // pattern of the error line; "" for a valid login
}

// secureTopic is a topic with committed and aborted records on a secured
// cluster, and a test user.
type secureTopic struct {
	*kafkatest.SecuredCluster
	topic, group string
	alice        kafkatest.User
	caFile       string
}

func newSecureTopic(t *testing.T) *secureTopic {
	t.Helper()
	c := kafkatest.Secured(t, kafkatest.Config{})
	s := &secureTopic{SecuredCluster: c, topic: c.Topic(t, kafkatest.TopicConfig{}), group: kafkatest.Name(t), alice: c.User(t)}
	s.caFile, _ = c.Certificates.CA.Write(t)
	p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	p.Produce(t, s.topic, 0, kafkatest.Values("aborted"))
	p.Abort(t)
	p.Produce(t, s.topic, 0, kafkatest.Values("committed"))
	p.Commit(t)
	c.WaitLSO(t, s.topic, 0, 4)
	return s
}

// consume runs rcc consume with the login's properties file and any extra
// arguments.
func (s *secureTopic) consume(t *testing.T, l login, extra ...string) (code int, stdout, stderr string, took time.Duration) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "client.properties")
	require.NoError(t, os.WriteFile(file, []byte(strings.Join(l.lines, "\n")+"\n"), 0o600))
	args := []string{"consume", s.topic, "-f", `%v\n`, "-F", file, "-b", strings.Join(s.addrs(l.listener), ",")}
	if !slices.Contains(extra, "-e") {
		args = append(args, "-e", "stable")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out, errs bytes.Buffer
	began := time.Now()
	code = run(ctx, append(args, extra...), nil, &out, &errs)
	for _, hidden := range []string{s.alice.Password, kafkatest.PlainPassword, kafkatest.BackslashPassword, storePassword, secret, "eyJ"} { // eyJ starts a token
		require.NotContains(t, out.String()+errs.String(), hidden)
	}
	return code, out.String(), errs.String(), time.Since(began)
}

func (s *secureTopic) names() []string {
	return []string{s.topic, "orders", s.group, "billing", s.alice.Name, "alice"}
}

func (s *secureTopic) addrs(l kafkatest.Listener) []string {
	if l == "" {
		return s.Addrs()
	}
	return s.ListenerAddrs(l)
}

// errorLine requires exactly one error line in stderr and returns it.
func errorLine(t *testing.T, stderr string) string {
	t.Helper()
	lines := regexp.MustCompile(`(?m)^rcc: error: .*$`).FindAllString(stderr, -1)
	require.Len(t, lines, 1, stderr)
	return lines[0]
}

// messageLog collects the stderr of each test case, to log it in one table.
type messageLog struct {
	mu    sync.Mutex
	lines []string
}

// add records the stderr of a test case. names holds pairs of a generated name
// and its readable replacement.
func (m *messageLog) add(t *testing.T, name string, code int, stderr string, took time.Duration, names ...string) {
	t.Helper()
	stderr = strings.NewReplacer(names...).Replace(stderr)
	lines := strings.Split(strings.TrimSpace(stderr), "\n")
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lines = append(m.lines, fmt.Sprintf("%s (exit %d, %.1f s)\n    %s", name, code, took.Seconds(), strings.Join(lines, "\n    ")))
}

func (m *messageLog) log(t *testing.T) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	t.Logf("case, message:\n%s", strings.Join(m.lines, "\n"))
}

func scramLines(protocol, mechanism string, u kafkatest.User, extra ...string) []string {
	return append(extra, "security.protocol="+protocol, "sasl.mechanism="+mechanism, "sasl.username="+u.Name, "sasl.password="+u.Password)
}

// validLogins returns working configurations that use librdkafka and Java
// property names.
func (s *secureTopic) validLogins(t *testing.T) []login {
	t.Helper()
	cert, key := s.Certificates.Client.Write(t)
	ca := "ssl.ca.location=" + s.caFile
	plain := kafkatest.User{Name: kafkatest.PlainUser, Password: kafkatest.PlainPassword}
	return []login{
		{"TLS", kafkatest.TLS, []string{"security.protocol=SSL", ca}, ""},
		{"mutual TLS", kafkatest.MutualTLS, []string{"security.protocol=SSL", ca, "ssl.certificate.location=" + cert, "ssl.key.location=" + key}, ""},
		{"mutual TLS, Java properties", kafkatest.MutualTLS, s.javaMutualTLS(t), ""},
		{"PLAIN over TLS", kafkatest.SASLOverTLS, scramLines("SASL_SSL", "PLAIN", plain, ca), ""},
		{"SCRAM-SHA-256 over TLS", kafkatest.SASLOverTLS, scramLines("SASL_SSL", "SCRAM-SHA-256", s.alice, ca), ""},
		{"SCRAM-SHA-512", kafkatest.SASL, scramLines("SASL_PLAINTEXT", "SCRAM-SHA-512", s.alice), ""},
		{"SCRAM-SHA-512 over TLS, Java properties", kafkatest.SASLOverTLS, s.javaSCRAM(), ""},
	}
}

// javaSCRAM and javaMutualTLS return properties that the Java client also
// accepts.
func (s *secureTopic) javaSCRAM() []string {
	return []string{
		"security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-512",
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + s.caFile,
		fmt.Sprintf("sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  username=%q password=%q;", s.alice.Name, s.alice.Password),
	}
}

func (s *secureTopic) javaMutualTLS(t *testing.T) []string {
	t.Helper()
	cert, key := s.Certificates.Client.PEM(t)
	file := filepath.Join(t.TempDir(), "keystore.pem")
	require.NoError(t, os.WriteFile(file, []byte(key+cert), 0o600))
	return []string{
		"security.protocol=SSL", "ssl.truststore.type=PEM", "ssl.truststore.location=" + s.caFile,
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + file,
	}
}

func TestRealValidLoginsCanConsume(t *testing.T) {
	s := newSecureTopic(t)
	var messages messageLog
	defer messages.log(t)
	for _, user := range []string{kafkatest.ClientName, kafkatest.PlainUser, kafkatest.BackslashUser, tokenSubject, s.alice.Name} {
		s.Grant(t, user, kafkatest.OnTopic(kadm.OpRead, s.topic), kafkatest.OnGroup(kadm.OpRead, s.group))
	}
	for _, l := range slices.Concat(s.validLogins(t), s.storeLogins(t), s.passwordLogins(t), s.oauthLogins(t)) {
		code, stdout, stderr, took := s.consume(t, l)
		require.Equal(t, cli.ExitOK, code, "%s: %s", l.name, stderr)
		require.Equal(t, "committed\n", stdout, l.name)
		messages.add(t, l.name, code, stderr, took, s.names()...)
	}
	addrs := s.addrs(kafkatest.SASLOverTLS)
	var out bytes.Buffer
	args := []string{"check", "plan", "-b", "SASL_SSL://" + addrs[0] + ", SASL_SSL://" + addrs[0], "-F", writeTemp(t, []byte(strings.Join(s.oauthLogins(t)[0].lines[1:], "\n")))}
	require.Equal(t, cli.ExitOK, run(t.Context(), args, nil, &out, &out), "the checker's own client, and a protocol from the scheme: %s", &out)
	member := login{listener: kafkatest.SASLOverTLS, lines: s.javaSCRAM()}
	code, stdout, stderr, took := s.consume(t, member, "-g", s.group)
	require.Equal(t, cli.ExitOK, code, stderr)
	require.Equal(t, "committed\n", stdout)
	messages.add(t, "in a group", code, stderr, took, s.names()...)
}

func (s *secureTopic) invalidLogins(t *testing.T) []login {
	t.Helper()
	unknown, _ := s.Certificates.UnknownCA.Write(t)
	foreign, foreignKey := s.Certificates.UnknownClient.Write(t)
	ca := "ssl.ca.location=" + s.caFile
	wrong := kafkatest.User{Name: s.alice.Name, Password: s.alice.Password + "x"}
	unknownUser := kafkatest.User{Name: "nobody", Password: s.alice.Password}
	plain := kafkatest.User{Name: kafkatest.PlainUser, Password: s.alice.Password}
	denied := "SASL_AUTHENTICATION_FAILED"
	url, _ := tokenEndpoint(t)
	return []login{
		{"wrong client secret", kafkatest.SASLOverTLS, s.oauthLines(url+"/1h", secret+"x"), "cannot get an OAuth token .* HTTP 401 invalid_client"},
		{"expired token", kafkatest.SASLOverTLS, s.oauthLines(url+"/-1h", secret), denied + ".*invalid_token"},
		{"no common cipher suite", kafkatest.SASLOverTLS, append(s.javaSCRAM(), "ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"), "handshake failure"},
		{"wrong password, SCRAM over TLS", kafkatest.SASLOverTLS, scramLines("SASL_SSL", "SCRAM-SHA-512", wrong, ca), denied},
		{"wrong password, SCRAM", kafkatest.SASL, scramLines("SASL_PLAINTEXT", "SCRAM-SHA-256", wrong), denied},
		{"wrong password, PLAIN over TLS", kafkatest.SASLOverTLS, scramLines("SASL_SSL", "PLAIN", plain, ca), denied},
		{"unknown user", kafkatest.SASL, scramLines("SASL_PLAINTEXT", "SCRAM-SHA-512", unknownUser), denied},
		{"unknown CA", kafkatest.TLS, []string{"security.protocol=SSL", "ssl.ca.location=" + unknown}, "unknown authority"},
		{"unknown CA, system trust store", kafkatest.TLS, []string{"security.protocol=SSL"}, "unknown authority"},
		{"no client certificate", kafkatest.MutualTLS, []string{"security.protocol=SSL", ca}, "certificate"},
		{
			"unknown client certificate", kafkatest.MutualTLS,
			[]string{"security.protocol=SSL", ca, "ssl.certificate.location=" + foreign, "ssl.key.location=" + foreignKey},
			"certificate",
		},
		{"plaintext to a TLS listener", kafkatest.TLS, []string{"security.protocol=PLAINTEXT"}, "cannot reach a broker"},
		{"plaintext to a SASL listener", kafkatest.SASL, []string{"security.protocol=PLAINTEXT"}, "cannot reach a broker"},
		{"TLS to a SASL_PLAINTEXT listener", kafkatest.SASL, []string{"security.protocol=SSL", ca}, "cannot reach a broker"},
		{"SASL to a plaintext listener", "", scramLines("SASL_PLAINTEXT", "SCRAM-SHA-512", s.alice), "ILLEGAL_SASL_STATE"},
		{"SASL_PLAINTEXT to a SASL_SSL listener", kafkatest.SASLOverTLS, scramLines("SASL_PLAINTEXT", "SCRAM-SHA-512", s.alice), "cannot reach a broker"},
	}
}

func TestRealInvalidLoginFailsFast(t *testing.T) {
	s := newSecureTopic(t)
	var messages messageLog
	t.Cleanup(func() { messages.log(t) })
	for _, l := range s.invalidLogins(t) {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			code, stdout, stderr, took := s.consume(t, l)
			require.Equal(t, cli.ExitError, code, stderr)
			require.Empty(t, stdout)
			require.Regexp(t, l.want, errorLine(t, stderr))
			require.Less(t, took, failureTimeout)
			messages.add(t, l.name, code, stderr, took, s.names()...)
		})
	}
}

func TestRealMissingACLFailsFast(t *testing.T) {
	s := newSecureTopic(t)
	var messages messageLog
	t.Cleanup(func() { messages.log(t) })
	const topicDenied, groupDenied = "TOPIC_AUTHORIZATION_FAILED", "GROUP_AUTHORIZATION_FAILED"
	for _, tt := range []struct {
		name         string
		topic, group kadm.ACLOperation // OpUnknown grants nothing
		asMember     bool
		want         string
	}{
		{"topic DESCRIBE", kadm.OpUnknown, kadm.OpUnknown, false, topicDenied},
		{"topic READ", kadm.OpDescribe, kadm.OpUnknown, false, topicDenied},
		{"topic DESCRIBE, in a group", kadm.OpUnknown, kadm.OpRead, true, topicDenied},
		{"topic READ, in a group", kadm.OpDescribe, kadm.OpRead, true, topicDenied},
		{"group DESCRIBE", kadm.OpRead, kadm.OpUnknown, true, groupDenied},
		{"group READ", kadm.OpRead, kadm.OpDescribe, true, groupDenied},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			user, group := s.User(t), kafkatest.Name(t)
			if tt.topic != kadm.OpUnknown {
				s.Grant(t, user.Name, kafkatest.OnTopic(tt.topic, s.topic))
			}
			if tt.group != kadm.OpUnknown {
				s.Grant(t, user.Name, kafkatest.OnGroup(tt.group, group))
			}
			var extra []string
			if tt.asMember {
				extra = []string{"-g", group}
			}
			l := login{listener: kafkatest.SASL, lines: scramLines("SASL_PLAINTEXT", "SCRAM-SHA-512", user)}
			code, stdout, stderr, took := s.consume(t, l, extra...)
			require.Equal(t, cli.ExitError, code, stderr)
			require.Empty(t, stdout)
			require.Contains(t, errorLine(t, stderr), tt.want)
			require.NotContains(t, stderr, user.Password)
			require.Less(t, took, failureTimeout)
			messages.add(t, "without "+tt.name, code, stderr, took, s.topic, "orders", group, "billing", user.Name, "alice")
		})
	}
}

// rcc and Kafka's console consumer read the same records with the same
// properties file.
func TestRealPropertiesFileWorksWithJavaClient(t *testing.T) {
	s := newSecureTopic(t)
	unrelated, err := os.ReadFile("internal/clientconf/testdata/stores/brainpool.crt")
	require.NoError(t, err)
	mixedTrust := "ssl.truststore.location=" + writeTemp(t, append(unrelated, certificatePEM(t, s.Certificates.CA)...))
	for name, l := range map[string]login{
		"SCRAM over TLS, with an unrelated root": {listener: kafkatest.SASLOverTLS, lines: append(s.javaSCRAM(), mixedTrust)},
		"mutual TLS":                             {listener: kafkatest.MutualTLS, lines: s.javaMutualTLS(t)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			group := kafkatest.Name(t)
			for _, user := range []string{s.alice.Name, kafkatest.ClientName} {
				s.Grant(t, user, kafkatest.OnTopic(kadm.OpRead, s.topic), kafkatest.OnGroup(kadm.OpRead, group))
			}
			code, stdout, stderr, _ := s.consume(t, l)
			require.Equal(t, cli.ExitOK, code, stderr)

			file := filepath.Join(t.TempDir(), "client.properties")
			require.NoError(t, os.WriteFile(file, []byte(strings.Join(l.lines, "\n")+"\n"), 0o600))
			flag := "--command-config"
			if strings.HasPrefix(s.Local().Version(), "3.") {
				flag = "--consumer.config"
			}
			javaOutput, err := s.Local().Tool(t.Context(), "org.apache.kafka.tools.consumer.ConsoleConsumer",
				"--bootstrap-server", s.ListenerAddrs(l.listener)[0], "--topic", s.topic, "--from-beginning", "--group", group,
				"--isolation-level", "read_committed", "--max-messages", "1", "--timeout-ms", "60000", flag, file)
			require.NoError(t, err)
			require.Equal(t, javaOutput, stdout)
			require.Equal(t, "committed\n", stdout)
		})
	}
}
