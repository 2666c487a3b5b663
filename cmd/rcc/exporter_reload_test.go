package main

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/tlstest"
)

const reconnected = "reconnected with the changed client properties"

// replaceFile replaces a file atomically.
func replaceFile(t *testing.T, path, content string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path+".new", []byte(content), 0o600))
	require.NoError(t, os.Rename(path+".new", path))
}

// requireCollecting requires the exporter to find a new topic.
func requireCollecting(t *testing.T, exporter *consumeRun, broker *testServer, topic string) {
	t.Helper()
	require.NoError(t, broker.cluster.CreateTopic(topic, 1, nil))
	waitForMetric(t, exporterAddress(exporter), fmt.Sprintf(`rcc_partition_held_back_records{topic=%q,partition="0"} 0`, topic))
}

func TestExporterPicksUpANewPassword(t *testing.T) {
	t.Parallel()
	kafkatest.SkipIfShort(t, "waits for several collections")
	broker := fakeBroker(t, kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "alice", "first"))
	file := filepath.Join(t.TempDir(), "client.properties")
	const login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=alice\nsasl.password="
	replaceFile(t, file, login+"first")
	exporter := startExporterRun(t, "-b", broker.address, "-F", file)
	requireCollecting(t, exporter, broker, "at-start")

	replaceFile(t, file, login)
	exporter.waitForStderr(t, "keeping the previous client properties: "+file)
	requireCollecting(t, exporter, broker, "with-an-invalid-file")

	replaceFile(t, file, login+secret)
	exporter.waitForStderr(t, "keeping the previous client properties: SASL authentication failed")
	requireCollecting(t, exporter, broker, "before-the-broker-knows")
	require.NotContains(t, exporter.errs.String(), reconnected)

	client, err := kgo.NewClient(kgo.SeedBrokers(broker.address), kgo.SASL(scram.Auth{User: "alice", Pass: "first"}.AsSha256Mechanism()))
	require.NoError(t, err)
	defer client.Close()
	altered, err := kadm.NewClient(client).AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: secret}})
	require.NoError(t, err)
	require.NoError(t, altered.Error())
	exporter.waitForStderr(t, reconnected)
	requireCollecting(t, exporter, broker, "afterwards")
	require.NotContains(t, exporter.errs.String(), secret)
}

func TestExporterPicksUpNewCertificates(t *testing.T) {
	t.Parallel()
	kafkatest.SkipIfShort(t, "waits for several collections")
	dir := t.TempDir()
	caFile, certificateFile, keyFile := filepath.Join(dir, "ca"), filepath.Join(dir, "certificate"), filepath.Join(dir, "key")
	var brokerTLS atomic.Pointer[tls.Config]
	rotate := func(name string) {
		ca := tlstest.NewAuthority(t, name)
		brokerTLS.Store(&tls.Config{
			Certificates: []tls.Certificate{ca.Issue(t, "broker", "127.0.0.1").Certificate},
			ClientCAs:    ca.Pool(), ClientAuth: tls.RequireAndVerifyClientCert,
		})
		authority, _ := ca.PEM(t)
		certificate, key := ca.Issue(t, "exporter").PEM(t)
		replaceFile(t, caFile, authority)
		replaceFile(t, certificateFile, certificate)
		replaceFile(t, keyFile, key)
	}
	rotate("first")
	broker := fakeBroker(t, kfake.TLS(&tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return brokerTLS.Load(), nil }}))
	exporter := startExporterRun(t, append(properties(
		"security.protocol=SSL", "ssl.ca.location="+caFile, "ssl.certificate.location="+certificateFile, "ssl.key.location="+keyFile,
	), "-b", broker.address)...)
	requireCollecting(t, exporter, broker, "at-start")

	rotate("second")
	exporter.waitForStderr(t, reconnected)
	requireCollecting(t, exporter, broker, "afterwards")
}
