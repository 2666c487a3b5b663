package rctable_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

// orders is the input of a group that joins it with a history's table. Each order has a key, and the number of the states
// that the key had had before it. Its handler must see that state, or a later one.
type orders struct {
	history *history
	topic   string
	// producer is idempotent, so that it can retry after a broker's restart.
	producer *kafkatest.Producer
	members  []func() // each stops one
	checked  atomic.Int64

	mu     sync.Mutex
	states map[string][]string // of each key, from its first write; "" is no value
}

const orderPartitions = 2

func (o *orders) addState(key, value string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.states[key] = append(o.states[key], value)
}

func (o *orders) statesOf(key string) []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return append([]string{""}, o.states[key]...)
}

func (o *orders) begin() {
	o.create()
	o.rebalance()
}

func (o *orders) create() {
	c, t := o.history.c, o.history.t
	o.producer = c.Producer(t, kafkatest.ProducerConfig{Idempotent: true})
	_, err := c.Admin().CreateTopic(t.Context(), orderPartitions, int16(len(c.Addrs())), nil, o.topic)
	require.NoError(t, err)
	for partition := range int32(orderPartitions) {
		c.WaitLeader(t, o.topic, partition, kafkatest.AnyLeader)
	}
}

func (o *orders) recreate() {
	c, t := o.history.c, o.history.t
	_, err := c.Admin().DeleteTopic(t.Context(), o.topic)
	require.NoError(t, err)
	c.WaitDeleted(t, o.topic)
	o.create()
	o.write()
}

func (o *orders) moveLeader() {
	c, t := o.history.c, o.history.t
	o.write()
	if fake := c.Fake(); fake != nil {
		require.NoError(t, fake.MoveTopicPartition(o.topic, 0, (fake.LeaderFor(o.topic, 0)+1)%int32(len(c.Addrs()))))
	} else {
		brokers, err := c.Admin().ListBrokers(t.Context())
		require.NoError(t, err)
		old := c.WaitLeader(t, o.topic, 0, kafkatest.AnyLeader)
		c.Reassign(t, o.topic, 0, slices.DeleteFunc(brokers.NodeIDs(), func(id int32) bool { return id == old }))
	}
	o.write()
}

// write changes the table, and then orders each key at once.
func (o *orders) write() {
	h := o.history
	h.writePlain()
	var b kafkatest.Batch
	for i := range historyKeys {
		key := strconv.Itoa(i)
		b.Records = append(b.Records, kafkatest.Record{Key: []byte(key), Value: fmt.Append(nil, len(o.statesOf(key))-1)})
	}
	o.producer.Produce(h.t, o.topic, h.random.Int32N(orderPartitions), b)
}

func (o *orders) handle(ctx context.Context, r *kgo.Record) error {
	h := o.history
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := h.table.SyncToInput(ctx); err != nil {
		return err
	}
	earlier, err := strconv.Atoi(string(r.Value))
	assert.NoError(h.t, err)
	if value, _, err := h.table.Get(string(r.Key)); err == nil { // an old key of a recreated table fails for an hour
		assert.Contains(h.t, o.statesOf(string(r.Key))[earlier:], value, "key %s at offset %d", r.Key, r.Offset)
		o.checked.Add(1)
	}
	contexts.Sleep(ctx, 5*time.Millisecond) // so that orders pile up
	return nil
}

// rebalance adds a member, or stops the older of two.
func (o *orders) rebalance() {
	if len(o.members) == 2 {
		o.members[0]()
		o.members = o.members[1:]
		return
	}
	h := o.history
	ctx, cancel := context.WithCancel(h.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; contexts.Sleep(ctx, time.Second) { // Run stops if its topic is missing
			worker, err := rcworker.New(rcworker.Config{Handle: o.handle, Concurrency: 4, Retries: math.MaxInt},
				append(h.c.Options(), kgo.ConsumerGroup(o.topic), kgo.ConsumeTopics(o.topic), kgo.HeartbeatInterval(500*time.Millisecond), quiet())...)
			if assert.NoError(h.t, err) {
				h.t.Log("Run has returned:", worker.Run(ctx))
			}
		}
	})
	o.members = append(o.members, func() {
		cancel()
		running.Wait()
	})
}

func (o *orders) finish() {
	h, before := o.history, o.checked.Load()
	o.write()
	kafkatest.WaitWithTimeout(h.t, 2*kafkatest.Timeout, "the last orders", func(context.Context) (string, bool) { return "", o.checked.Load() > before })
	h.t.Log("checked orders:", o.checked.Load())
}

func (o *orders) stop() {
	for _, stop := range o.members {
		stop()
	}
}
