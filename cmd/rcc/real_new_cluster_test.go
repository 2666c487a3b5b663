package main

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/tlstest"
)

// The subtests share a broker of their own: one needs its certificates, and the
// other a cluster without internal topics.
func TestRealNewCluster(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	certificates := []certificateCase{
		{"matching CN", kafkatest.TLS, ca.Issue(t, "localhost"), "localhost", true},
		{"another DNS name", kafkatest.MutualTLS, ca.Issue(t, "localhost", "other.example"), "localhost", false},
		{"IP address as CN", kafkatest.SASLOverTLS, ca.Issue(t, "127.0.0.1"), "127.0.0.1", false},
	}
	settings := make(map[string]string)
	for _, tt := range certificates {
		prefix := "listener.name." + strings.ToLower(string(tt.listener)) + ".ssl.keystore."
		settings[prefix+"certificate.chain"], settings[prefix+"key"] = tt.certificate.PEM(t)
	}
	c := kafkatest.Secured(t, kafkatest.Config{Private: true, NamedListeners: true, Settings: settings})
	t.Run("help names the internal topics that a command creates", func(t *testing.T) { testInternalTopics(t, c.Cluster) })
	for _, tt := range certificates {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			tt.compareWithJava(t, c, ca)
		})
	}
}

type certificateCase struct {
	name        string
	listener    kafkatest.Listener
	certificate *tlstest.Certificate
	host        string
	connects    bool
}

func (tt certificateCase) compareWithJava(t *testing.T, c *kafkatest.SecuredCluster, ca *tlstest.Certificate) {
	caFile, _ := ca.Write(t)
	args := []string{
		"--bootstrap-server", strings.Replace(c.ListenerAddrs(tt.listener)[0], "localhost", tt.host, 1),
		"--command-config", writeTemp(t, []byte("security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location="+caFile)),
	}
	javaOutput, javaErr := c.Local().Tool(t.Context(), "org.apache.kafka.tools.TopicCommand", append(args, "--list")...)
	var stderr bytes.Buffer
	code := run(t.Context(), append([]string{"txn", "list"}, args...), nil, &stderr, &stderr)
	if tt.connects {
		require.NoError(t, javaErr)
		require.Equal(t, cli.ExitOK, code, &stderr)
		return
	}
	require.Contains(t, fmt.Sprint(javaOutput, javaErr), "SSL handshake failed")
	require.Equal(t, cli.ExitError, code)
	require.Contains(t, stderr.String(), "the certificate is for ")
}

func testInternalTopics(t *testing.T, c *kafkatest.Cluster) {
	topic := c.Topic(t, kafkatest.TopicConfig{})
	c.Producer(t, kafkatest.ProducerConfig{}).Produce(t, topic, 0, kafkatest.Values("v"))
	internal := func(ctx context.Context) (names []string) {
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.Client(t))
		require.NoError(t, err)
		for _, topic := range resp.Topics {
			if topic.IsInternal {
				names = append(names, *topic.Topic)
			}
		}
		return names
	}
	rcc := func(line string, more ...string) string {
		var output bytes.Buffer
		args := slices.Concat(strings.Fields(strings.Replace(line, "T", topic, 1)), more, []string{"-b", c.Addrs()[0]})
		require.NotEqual(t, cli.ExitUsage, run(t.Context(), args, nil, &output, &output), &output)
		return strings.Join(strings.Fields(output.String()), " ")
	}
	await := func(line string, want ...string) {
		kafkatest.WaitWithTimeout(t, kafkatest.Timeout, fmt.Sprint("internal topics ", want, " after ", line), func(ctx context.Context) (string, bool) {
			got := internal(ctx)
			return fmt.Sprint(got), slices.Equal(got, want)
		})
	}

	for _, line := range []string{
		"consume T -e hw", "explain T/0@0", "count T", "timeline T", "lag T", "check audit T",
		"txn blocked", "txn hanging", "txn list --duration-filter 0", "txn producers T", "txn abort T/0@0", "txn commit T/0@0",
		"check", "check plan", "check list", "check cleanup",
	} {
		rcc(line)
	}
	c.Topic(t, kafkatest.TopicConfig{}) // queues behind any creation that a command caused
	require.Empty(t, internal(t.Context()))

	for line, name := range map[string]string{
		"lag -g g": "__consumer_offsets", "consume T -e hw -g g": "__consumer_offsets",
		"txn describe id": "__transaction_state", "txn terminate id": "__transaction_state",
	} {
		require.Contains(t, rcc(line, "--help"), "makes Kafka create "+name, line)
		rcc(line)
		await(line, name)
		_, err := c.Admin().DeleteTopics(t.Context(), name)
		require.NoError(t, err)
		await("the deletion")
	}
}
