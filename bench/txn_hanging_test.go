package bench

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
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
		run := runMeasured(b, rcc, "txn", "hanging", "--max-transaction-timeout", "0", "-b", c.Addrs()[0])
		require.Contains(b, run.output, "scanned 100000 partitions: 1 hanging, 0 unknown")
		peak = max(peak, run.peakKiB)
	}
	b.ReportMetric(float64(peak)*1024/1e6, "peak-MB")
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
