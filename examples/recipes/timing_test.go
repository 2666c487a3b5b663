package recipes

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcworker"
)

// timedBank records when each invoice was charged.
type timedBank struct {
	mu      sync.Mutex
	charges map[int][]time.Time
}

func (b *timedBank) charge(ctx context.Context, r *kgo.Record) error {
	var invoice Invoice
	if err := json.Unmarshal(r.Value, &invoice); err != nil {
		return err
	}
	b.mu.Lock()
	b.charges[invoice.ID] = append(b.charges[invoice.ID], time.Now())
	b.mu.Unlock()
	return work(ctx, 10*time.Millisecond)
}

func TestRecipeBillsOnceWhenDueAcrossDeploys(t *testing.T) {
	const delay, spread = 3 * time.Minute, time.Minute
	for name, test := range map[string]struct {
		invoices int
		shuffled bool
	}{
		"due in offset order":          {invoices: kafkatest.ByTier(200, 3000, 3000)}, // more keys than IsolateKeys could hand over
		"in any order, isolating keys": {invoices: kafkatest.ByTier(60, 600, 600), shuffled: true},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 2, func(t *testing.T, f *fixture) {
				bank := &timedBank{charges: make(map[int][]time.Time)}
				cfg := WhenDue(delay, bank.charge)
				stride := 1
				if test.shuffled {
					stride = 227
					cfg.Order = rcworker.ByKey
					cfg.IsolateKeys = true
				}
				var orders []*kgo.Record
				for id := range test.invoices {
					age := spread - spread*time.Duration(id*stride%test.invoices)/time.Duration(test.invoices)
					value := fmt.Appendf(nil, `{"ID": %d}`, id)
					orders = append(orders, &kgo.Record{Topic: topic, Partition: int32(id % 2), Key: value, Value: value, Timestamp: time.Now().Add(-age)})
				}
				require.NoError(t, f.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(t.Context(), orders...).FirstErr())

				m := f.start(cfg)
				require.NoError(t, work(t.Context(), 70*time.Second))
				health := m.Health()
				require.True(t, health.Ready && health.Live)
				require.Len(t, health.Details, 1)
				require.Equal(t, rcworker.CauseHandlerFailing, health.Details[0].Cause)
				for range 4 { // before and while the invoices fall due
					old := m
					m = f.start(cfg)
					require.NoError(t, work(t.Context(), 3*time.Second))
					stopped := time.Now()
					require.NoError(t, old.stop())
					require.Less(t, time.Since(stopped), time.Second)
					require.NotContains(t, old.log(), "may repeat")
					require.NoError(t, work(t.Context(), 27*time.Second))
				}
				f.awaitCommit(0, int64(test.invoices/2))
				f.awaitCommit(1, int64(test.invoices/2))
				require.NoError(t, m.stop())

				for id, order := range orders {
					require.Len(t, bank.charges[id], 1, "invoice %d", id)
					late := bank.charges[id][0].Sub(order.Timestamp) - delay
					require.GreaterOrEqual(t, late, time.Duration(0), "invoice %d", id)
					require.Less(t, late, 15*time.Second, "a backoff and a rebalance")
				}
			})
		})
	}
}

func TestRecordIsGivenUpByItsAge(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		order := &kgo.Record{Topic: topic, Key: []byte("a"), Timestamp: time.Now().Add(-59 * time.Minute)}
		require.NoError(t, f.Client(t).ProduceSync(t.Context(), order).FirstErr())
		m := f.start(rcworker.Config{Handle: GiveUpAfter(time.Hour, failAt("a")), Retries: math.MaxInt, DeadLetterTopic: deadTopic})
		require.NoError(t, work(t.Context(), 55*time.Second))
		require.Zero(t, m.Stats().DeadLettered)
		require.NoError(t, work(t.Context(), 20*time.Second))
		require.Len(t, servicetest.Values(t, f.Cluster, deadTopic), 1)
	})
}
