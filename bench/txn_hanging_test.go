package bench

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/kafkatest"
)

// BenchmarkTxnHanging runs "rcc txn hanging" against 50 kfake brokers with 100,000
// partitions and 20 ms per request. Of 20 open transactions, one is hanging.
func BenchmarkTxnHanging(b *testing.B) {
	topics := make([]string, 1000)
	for i := range topics {
		topics[i] = fmt.Sprint("topic-", i)
	}
	c := kafkatest.Fake(b, kafkatest.Config{Nodes: 50, Fake: []kfake.Opt{kfake.SeedTopics(100, topics...), kfake.ListenFn(listenSlowly)}})
	for _, topic := range topics[:20] {
		c.Producer(b, kafkatest.ProducerConfig{TransactionalID: topic, Timeout: 15 * time.Minute}).Produce(b, topic, 7, kafkatest.Values("v"))
	}
	c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListTransactions}, TxnID: topics[0], Count: -1})
	rcc := buildRcc(b)
	var peak int64
	for b.Loop() {
		output, kib := runMeasured(b, rcc, "txn", "hanging", "--max-transaction-timeout", "0", "-b", c.Addrs()[0])
		require.Contains(b, output, "scanned 100000 partitions: 1 hanging, 0 unknown")
		peak = max(peak, kib)
	}
	b.ReportMetric(float64(peak)*1024/1e6, "peak-MB")
}

func buildRcc(b *testing.B) string {
	rcc := filepath.Join(b.TempDir(), "rcc")
	output, err := exec.CommandContext(b.Context(), "go", "-C", "..", "build", "-o", rcc, "./cmd/rcc").CombinedOutput()
	require.NoError(b, err, "%s", output)
	return rcc
}

// runMeasured returns a command's output and peak resident memory. It samples the
// running process, because a child's rusage includes the parent's peak.
func runMeasured(b *testing.B, name string, args ...string) (output string, peakKiB int64) {
	var text strings.Builder
	cmd := exec.CommandContext(b.Context(), name, args...)
	cmd.Stdout, cmd.Stderr = &text, &text
	require.NoError(b, cmd.Start())
	exited := make(chan error)
	go func() { exited <- cmd.Wait() }()
	for {
		select {
		case <-exited:
			return text.String(), peakKiB
		case <-time.After(10 * time.Millisecond):
			peakKiB = max(peakKiB, usage.PeakKiB(cmd.Process.Pid))
		}
	}
}

func listenSlowly(network, address string) (net.Listener, error) {
	l, err := net.Listen(network, address)
	return slowListener{l}, err
}

type slowListener struct{ net.Listener }

func (l slowListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return slowConn{conn}, err
}

type slowConn struct{ net.Conn }

func (c slowConn) Write(response []byte) (int, error) {
	time.Sleep(20 * time.Millisecond)
	return c.Conn.Write(response)
}
