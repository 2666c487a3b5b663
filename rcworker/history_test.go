package rcworker_test

import (
	"context"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/internal/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

var histories = flag.Uint64("histories", 40, "number of random histories")

const historyPartitions = 4

var protocols = [][]kgo.Opt{{kgo.Balancers(kgo.RangeBalancer())}, {kgo.Balancers(kgo.CooperativeStickyBalancer())}, {kgo.ServerSideBalancer()}}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// recordID identifies a committed record, and lane the records that must stay in order.
type (
	recordID struct {
		partition int32
		offset    int64
	}
	lane struct {
		partition int32
		key       string
	}
)

// history is a group whose members come and go while transactions commit and abort. In a clean one,
// all leave by a stop or a rebalance, and handlers fail only if a retry follows.
type history struct {
	*fixture
	r        *rand.Rand // only for the test's goroutine
	clean    bool
	cfg      rcworker.Config
	batches  bool
	protocol int
	producer *kafkatest.Producer
	members  []*historyMember
	ends     [historyPartitions]int64

	mu      sync.Mutex
	chance  *rand.Rand // for handlers
	faulty  bool       // handlers may fail
	lanes   map[lane][]int64
	handled map[recordID]int
	running map[memberLane]bool
}

type memberLane struct {
	member *historyMember
	lane
}

// historyMember has a network of its own.
type historyMember struct {
	*member
	// These are guarded by history.mu:
	conns        []net.Conn
	cut, crashed bool
}

func TestRandomHistories(t *testing.T) {
	for i, seed := range testseed.Series(t, *histories) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			withFixture(t, historyPartitions, func(t *testing.T, f *fixture) {
				h := newHistory(f, seed)
				t.Logf("clean %t, protocol %d, batches %t, %+v", h.clean, h.protocol, h.batches, h.cfg)
				h.run()
			})
		})
	}
}

func newHistory(f *fixture, seed uint64) *history {
	r := rand.New(rand.NewPCG(seed, 0))
	return &history{
		fixture: f, r: r, chance: rand.New(rand.NewPCG(seed, 1)), faulty: true,
		clean: r.IntN(2) == 0, batches: r.IntN(5) == 0, protocol: r.IntN(len(protocols)),
		cfg: rcworker.Config{
			Concurrency: oneOf(r, 1, 4, 32), Order: oneOf(r, rcworker.ByKey, rcworker.ByKey, rcworker.ByPartition, rcworker.Unordered),
			MaxUnfinished:  rcworker.Limit{Records: oneOf[int64](r, 0, 0, 30)},
			MaxUncommitted: rcworker.Limit{Records: oneOf[int64](r, 0, 0, 100)},
			Backoff:        func(int) time.Duration { return 50 * time.Millisecond },
		},
		producer: f.Producer(f.t, kafkatest.ProducerConfig{TransactionalID: "p"}),
		lanes:    map[lane][]int64{}, handled: map[recordID]int{}, running: map[memberLane]bool{},
	}
}

func (h *history) run() {
	steps := []func(){h.write, h.write, h.write, h.join, h.join, h.leave}
	if !h.clean {
		steps = append(steps, h.crash, h.loseSession)
	}
	h.join()
	for range 25 {
		oneOf(h.r, steps...)()
		time.Sleep(oneOf(h.r, 0, 30*time.Millisecond, 700*time.Millisecond, 3*time.Second))
		h.checkCommits()
	}
	h.mu.Lock()
	h.faulty = false
	h.mu.Unlock()
	h.members = append(h.members, h.startMember())
	kafkatest.WaitWithTimeout(h.t, 10*time.Minute, "a lag of 0", func(context.Context) (string, bool) {
		time.Sleep(time.Second)
		committed := h.checkCommits()
		last := h.members[len(h.members)-1]
		return fmt.Sprintf("%v of %v\n%+v\n%v\n%s", committed, h.ends, last.Stats(), last.Consumer().Health().Reasons, &last.log), committed == h.ends
	})
	for len(h.members) > 0 {
		h.leave()
	}
	for id, n := range h.handled {
		require.False(h.t, h.clean && n > 1, "%v was repeated", id)
	}
}

func (h *history) laneOf(partition int32, key []byte) lane {
	if h.cfg.Concurrency == 1 || h.cfg.Order == rcworker.ByPartition || h.cfg.Order == rcworker.ByKey && h.batches {
		return lane{partition, ""}
	}
	return lane{partition, string(key)}
}

func (h *history) ordered() bool { return h.cfg.Concurrency == 1 || h.cfg.Order != rcworker.Unordered }

// write writes a transaction, of which a quarter abort.
func (h *history) write() {
	commits := h.r.IntN(4) > 0
	for partition := range int32(historyPartitions) {
		keys := make([]byte, 1+h.r.IntN(60))
		for i := range keys {
			keys[i] = 'a' + byte(h.r.IntN(1+h.r.IntN(26)))
		}
		base := h.producer.Produce(h.t, topic, partition, batchOf(string(keys)))
		h.ends[partition] = base + int64(len(keys)) + 1
		h.mu.Lock()
		for i := range keys {
			if l := h.laneOf(partition, keys[i:i+1]); commits {
				h.lanes[l] = append(h.lanes[l], base+int64(i))
			}
		}
		h.mu.Unlock()
	}
	if commits {
		h.producer.Commit(h.t)
	} else {
		h.producer.Abort(h.t)
	}
}

func (h *history) join() {
	if len(h.members) < 4 {
		h.members = append(h.members, h.startMember())
	}
}

func (h *history) startMember() *historyMember {
	m, cfg := new(historyMember), h.cfg
	if h.batches {
		cfg.BatchSize = 7
		cfg.HandleBatch = func(ctx context.Context, records []*kgo.Record) error { return h.handle(ctx, m, records) }
	} else {
		cfg.Handle = func(ctx context.Context, r *kgo.Record) error { return h.handle(ctx, m, []*kgo.Record{r}) }
	}
	cfg.Retries = math.MaxInt
	if !h.clean {
		cfg.Retries = oneOf(h.r, 1, 5)
		cfg.DrainTimeout = oneOf(h.r, 0, 100*time.Millisecond)
	}
	dial := kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := h.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		if m.cut {
			conn.Close()
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
		}
		m.conns = append(m.conns, conn)
		return conn, nil
	})
	m.member = h.start(cfg, append(slices.Clone(protocols[h.protocol]), dial, rcconsumer.ReadAheadConnections(0))...)
	return m
}

func (h *history) removeRandom() *historyMember {
	if len(h.members) == 0 {
		return nil
	}
	i := h.r.IntN(len(h.members))
	m := h.members[i]
	h.members = slices.Delete(h.members, i, i+1)
	return m
}

func (h *history) leave() {
	if m := h.removeRandom(); m != nil {
		if err := m.stop(); h.clean {
			require.NoError(h.t, err, m.log.String())
		}
	}
}

func (h *history) setCut(m *historyMember, cut, crashed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	m.cut = cut
	m.crashed = crashed
	for _, conn := range m.conns {
		conn.Close()
	}
	m.conns = nil
}

// awaitJoins waits for the end of a classic rebalance. If a member is cut off while it waits for the
// response to a join, kfake can wait for it without end.
func (h *history) awaitJoins() {
	kafkatest.WaitWithTimeout(h.t, 5*time.Minute, "the joins", func(context.Context) (string, bool) {
		g := h.Fake().GroupInfo(group)
		return "", g == nil || !strings.HasSuffix(g.State, "Rebalance")
	})
}

// crash ends a member's effects at once.
func (h *history) crash() {
	h.awaitJoins()
	if m := h.removeRandom(); m != nil {
		h.setCut(m, true, true)
		m.cancel()
	}
}

// loseSession cuts a member off for longer than its session timeout, while its handlers go on.
func (h *history) loseSession() {
	h.awaitJoins()
	if len(h.members) > 0 {
		m := oneOf(h.r, h.members...)
		h.setCut(m, true, false)
		time.Sleep(8 * time.Second)
		h.setCut(m, false, false)
	}
}

func (h *history) handle(ctx context.Context, m *historyMember, records []*kgo.Record) error {
	at := memberLane{m, h.laneOf(records[0].Partition, records[0].Key)}
	d, fault := h.begin(at, records[0].Offset)
	err := work(ctx, d)
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.running, at)
	switch {
	case err != nil:
		return err
	case m.crashed, fault == 0:
		return errHandler
	case fault == 1:
		panic("a bug")
	}
	for _, r := range records {
		h.handled[recordID{r.Partition, r.Offset}]++
		if !slices.Contains(h.lanes[h.laneOf(r.Partition, r.Key)], r.Offset) {
			h.t.Errorf("%d@%d is aborted", r.Partition, r.Offset)
		}
	}
	return nil
}

// begin checks the start of a handler, and draws its duration and its fault.
func (h *history) begin(at memberLane, offset int64) (d time.Duration, fault int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ordered() {
		if h.running[at] {
			h.t.Errorf("%v is in two handlers of a member", at.lane)
		}
		h.running[at] = true
		for _, earlier := range h.lanes[at.lane] {
			if earlier < offset && h.handled[recordID{at.partition, earlier}] == 0 {
				h.t.Errorf("%v: offset %d precedes %d", at.lane, offset, earlier)
			}
		}
	}
	d = oneOf(h.chance, 0, time.Millisecond, 10*time.Millisecond, 30*time.Millisecond)
	if h.chance.IntN(100) == 0 {
		d = time.Second
	}
	if !h.faulty {
		return d, -1
	}
	return d, h.chance.IntN(50)
}

// checkCommits requires that no commit has passed an unhandled record.
func (h *history) checkCommits() (committed [historyPartitions]int64) {
	for partition := range committed {
		committed[partition] = max(0, h.committed(int32(partition)))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for l, offsets := range h.lanes {
		for _, offset := range offsets {
			if offset < committed[l.partition] && h.handled[recordID{l.partition, offset}] == 0 {
				h.t.Fatalf("%d@%d is lost: the commit is %d", l.partition, offset, committed[l.partition])
			}
		}
	}
	return committed
}
