package kafkatest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// LoadConfig configures a [Load].
type LoadConfig struct {
	Topic      string
	Partitions int32

	// Transactional and Plain are the numbers of transactional and
	// non-transactional producers.
	Transactional, Plain int

	// Seed determines record sizes, transaction sizes, partitions and which
	// transactions commit.
	Seed uint64

	// Padding is the maximum number of bytes added to a value. The default is 200.
	Padding int

	// Pause is the maximum random delay between a producer's transactions, in
	// addition to a fixed 30 ms. The default is 200 ms.
	Pause time.Duration
}

func (c LoadConfig) withDefaults() LoadConfig {
	if c.Padding == 0 {
		c.Padding = 200
	}
	if c.Pause == 0 {
		c.Pause = 200 * time.Millisecond
	}
	return c
}

// Load writes random records to a topic with kgo producers that tolerate broker
// restarts and crashes. It tracks acknowledgements in a [Ledger]. Every value
// carries a [Stamp].
type Load struct {
	cluster *Cluster
	config  LoadConfig
	ledger  *Ledger
	logf    func(format string, args ...any)

	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	writers []*loadWriter
}

// StartLoad starts the producers. They run until [Load.Stop] or the end of the
// test.
func (c *Cluster) StartLoad(t testing.TB, config LoadConfig) *Load {
	t.Helper()
	l := &Load{cluster: c, config: config.withDefaults(), ledger: newLedger(), logf: t.Logf}
	l.ctx, l.cancel = context.WithCancel(t.Context())
	t.Cleanup(l.stopWriters)
	for i := range config.Transactional + config.Plain {
		w := &loadWriter{load: l, id: uint16(i), r: rand.New(rand.NewPCG(config.Seed, uint64(i)))}
		if i < config.Transactional {
			w.txnID = fmt.Sprintf("%s-%d", config.Topic, i)
			// The short timeout lets some transactions expire during a long outage.
			w.timeout = []time.Duration{10 * time.Second, 40 * time.Second}[i%2]
		}
		require.NoError(t, w.connect())
		l.writers = append(l.writers, w)
	}
	for _, w := range l.writers {
		l.wg.Go(w.run)
	}
	return l
}

// Stop stops the producers, then fences each transactional ID to abort any open
// transaction.
func (l *Load) Stop(t testing.TB) {
	t.Helper()
	l.stopWriters()
	for _, w := range l.writers {
		if w.txnID == "" {
			continue
		}
		require.NoError(t, w.connect())
		Wait(t, "a new producer for "+w.txnID, func(ctx context.Context) (string, bool) {
			_, _, err := w.client.ProducerID(ctx)
			return fmt.Sprint(err), err == nil
		})
		w.client.Close()
	}
}

// stopWriters stops the producers without ending transactions that they left
// open.
func (l *Load) stopWriters() {
	l.cancel()
	l.wg.Wait()
	for _, w := range l.writers {
		w.client.Close()
	}
}

// Ledger returns the producers' ledger. It is complete after [Load.Stop].
func (l *Load) Ledger() *Ledger { return l.ledger }

// TransactionalID returns the transactional ID of the producer at index n.
func (l *Load) TransactionalID(n int) string { return l.writers[n].txnID }

// Replaced returns the number of clients recreated after fatal errors. Call it
// after [Load.Stop].
func (l *Load) Replaced() (n int) {
	for _, w := range l.writers {
		n += w.replaced
	}
	return n
}
