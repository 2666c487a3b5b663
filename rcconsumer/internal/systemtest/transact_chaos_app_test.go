//go:build unix

package systemtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
)

const (
	copierEnv            = "RCCONSUMER_TEST_COPIER" // a copierConfig in JSON
	copierSessionTimeout = 6 * time.Second
	copierHeartbeat      = 200 * time.Millisecond

	// The broker rejects a key of this size, and kgo rejects one of twice the size.
	oversizedKey = 2 << 20
)

var groupProtocols = map[string][]kgo.Opt{
	"eager":       {kgo.Balancers(kgo.RangeBalancer())},
	"cooperative": {kgo.Balancers(kgo.CooperativeStickyBalancer())},
	"kip848":      {kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer()},
}

type copierConfig struct {
	Brokers                  []string
	In, Out, Group, Protocol string
	ID                       string // transactional ID, and instance ID if Static
	RequireMarkers           bool
	Static                   bool
	Replay                   bool // repeat some commit requests at random times
	Process                  int  // unique in a run
	Seed                     uint64
}

// holdPoint is where a transaction waits while the test injects a fault.
type holdPoint string

const (
	beforeOutput  holdPoint = "before the output" // the broker has no open transaction
	beforeEnd     holdPoint = "before End"
	beforeOffsets holdPoint = "before TxnOffsetCommit" // only the broker can still notice a rebalance
	beforeEndTxn  holdPoint = "before EndTxn"          // the offsets are pending
)

// txnScript describes one transaction, which polls every assigned partition and
// tries to commit. The copier reads scripts from its standard input.
type txnScript struct {
	Hold    holdPoint
	Release bool // ends the hold instead of starting a transaction
	Last    bool // exit afterwards

	ShortTimeout, FailRecord, NoOutput bool
	LoseRequests, LoseResponse         bool // of EndTxn; requests are lost until End returns
	ShortDeadline                      bool // of End
	Delay                              bool // lose and report the first commit request of each type
}

// txnReport is the result of End.
type txnReport struct {
	Name                string
	Records             int               // of the output
	Skipped             map[int32][]int64 // input offsets, if there is no output
	Scripted, TryCommit bool
	Committed, Unknown  bool
	Err                 string

	Revoked, EndTxnLost bool // what happened between the last poll and the end
}

// copierEvent is a line of the copier's standard output.
type copierEvent struct {
	Partitions *int       // the new size of the assignment
	Producing  *txnReport // before the transaction has any effect
	Delayed    *testnet.Request
	Held       bool
	Ended      *txnReport
}

func (e copierEvent) send() { must(0, json.NewEncoder(os.Stdout).Encode(e)) }

// copierApp copies each input record to the same partition of the output topic.
type copierApp struct {
	copierConfig
	r            *rand.Rand
	session      *rcconsumer.GroupTransactSession
	transactions int
	scripts      chan txnScript
	released     chan struct{}

	script              atomic.Pointer[txnScript] // of the open transaction
	held, revoked, lost atomic.Bool

	mu       sync.Mutex
	assigned map[int32]bool
	delayed  []kmsg.Key // in the open transaction
}

// runCopierApp runs a copier until its standard input ends, if this process is one.
func runCopierApp() bool {
	config := os.Getenv(copierEnv)
	if config == "" {
		return false
	}
	a := &copierApp{scripts: make(chan txnScript, 1), released: make(chan struct{}), assigned: map[int32]bool{}}
	must(0, json.Unmarshal([]byte(config), &a.copierConfig))
	a.r = rand.New(rand.NewPCG(a.Seed, uint64(a.Process)))
	a.script.Store(&txnScript{})
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		a.readScripts()
		cancel()
		time.AfterFunc(kafkatest.Timeout, func() { panic("the copier did not stop") })
	}()
	a.run(ctx)
	return true
}

func (a *copierApp) readScripts() {
	defer close(a.released)
	for in := json.NewDecoder(os.Stdin); in.More(); {
		var script txnScript
		must(0, in.Decode(&script))
		if script.Release {
			a.released <- struct{}{}
		} else {
			a.scripts <- script
		}
	}
}

func (a *copierApp) run(ctx context.Context) {
	a.newSession()
	defer func() { a.session.Close() }()
	for {
		var script txnScript
		select {
		case script = <-a.scripts:
		default:
		}
		if script.ShortTimeout {
			a.newSession(kgo.TransactionTimeout(time.Second))
		}
		err := a.transact(ctx, script)
		if script.Last || ctx.Err() != nil {
			return
		}
		if err != nil || script.ShortTimeout {
			a.newSession()
		}
	}
}

func (a *copierApp) newSession(opts ...kgo.Opt) {
	if a.session != nil {
		a.session.Close()
	}
	if a.Static {
		opts = append(opts, kgo.InstanceID(a.ID))
	}
	if a.RequireMarkers {
		opts = append(opts, rcconsumer.RequireMarkers())
	}
	link := testnet.NewLink(new(net.Dialer).DialContext)
	link.SetRule(a.onRequest)
	opts = append(opts, groupProtocols[a.Protocol]...)
	a.session = must(rcconsumer.NewGroupTransactSession(append(opts,
		kgo.SeedBrokers(a.Brokers...), kgo.ConsumeTopics(a.In), kgo.ConsumerGroup(a.Group), kgo.TransactionalID(a.ID), kgo.ClientID(a.ID),
		kgo.DefaultProduceTopic(a.Out), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.SessionTimeout(copierSessionTimeout), kgo.HeartbeatInterval(copierHeartbeat), kgo.AutoCommitInterval(500*time.Millisecond),
		kgo.ProducerBatchMaxBytes(2*oversizedKey), kgo.ProducerBatchCompression(kgo.NoCompression()),
		link.Option(), rcconsumer.WithSlog(slog.Default()),
		rcconsumer.OnPartitionsAssigned(a.onRebalance(true)), rcconsumer.OnPartitionsRevoked(a.onRebalance(false)),
	)...))
}

func (a *copierApp) onRebalance(assigned bool) func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
	return func(_ context.Context, _ *rcconsumer.Consumer, changed map[string][]int32) {
		a.mu.Lock()
		defer a.mu.Unlock()
		for _, p := range changed[a.In] {
			a.assigned[p] = true
			if !assigned {
				delete(a.assigned, p)
				a.revoked.Store(true)
			}
		}
		copierEvent{Partitions: new(len(a.assigned))}.send()
	}
}

// transact runs and reports one transaction. Without a script, one in five aborts,
// and one in five has no output.
func (a *copierApp) transact(ctx context.Context, script txnScript) (err error) {
	a.transactions++
	report := txnReport{Name: fmt.Sprintf("%d.%d", a.Process, a.transactions), Scripted: script != txnScript{}}
	report.TryCommit = report.Scripted || a.r.IntN(5) > 0
	defer func() {
		if err != nil {
			report.Err = err.Error()
			report.Unknown = errors.Is(err, rcconsumer.ErrTransactionOutcomeUnknown)
		}
		copierEvent{Ended: &report}.send()
	}()
	if err := a.session.Begin(); err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	records, err := a.poll(ctx, report.Scripted)
	if err != nil {
		return fmt.Errorf("poll: %w", err)
	}
	a.arm(script)
	defer a.arm(txnScript{})
	report.Records = len(records)
	if script.NoOutput || !report.Scripted && a.r.IntN(5) == 0 {
		report.Records = 0
		report.Skipped = map[int32][]int64{}
		for _, r := range records {
			report.Skipped[r.Partition] = append(report.Skipped[r.Partition], r.Offset)
		}
	}
	copierEvent{Producing: &report}.send()
	a.hold(beforeOutput)
	a.produce(report.Name, records[:report.Records])
	endCtx, cancel := context.Background(), func() {}
	if script.ShortDeadline {
		endCtx, cancel = context.WithTimeout(endCtx, time.Second)
	}
	defer cancel()
	report.Committed, err = a.session.End(kgo.PreTxnCommitFnContext(endCtx, func(*kmsg.TxnOffsetCommitRequest) error {
		a.hold(beforeOffsets)
		return nil
	}), kgo.TransactionEndTry(report.TryCommit))
	report.Revoked = a.revoked.Load()
	report.EndTxnLost = a.lost.Load()
	return err
}

func (a *copierApp) arm(script txnScript) {
	a.script.Store(&script)
	a.mu.Lock()
	a.delayed = nil
	a.mu.Unlock()
	a.held.Store(false)
	a.revoked.Store(false)
	a.lost.Store(false)
}

// poll waits for records, so only the session's idle commit can pass the input's
// last markers.
func (a *copierApp) poll(ctx context.Context, everyPartition bool) (records []*kgo.Record, err error) {
	for ctx.Err() == nil && (len(records) == 0 || everyPartition && !a.coversAssignment(records)) {
		fetches := a.session.PollRecords(ctx, 1+a.r.IntN(500))
		records = append(records, fetches.Records()...)
		for _, e := range fetches.Errors() {
			if errors.Is(e.Err, kerr.FencedInstanceID) {
				return nil, e.Err
			}
			if _, rejoins := errors.AsType[*kgo.ErrGroupSession](e.Err); !rejoins && ctx.Err() == nil {
				panic(e.Err)
			}
		}
	}
	return records, nil
}

func (a *copierApp) coversAssignment(records []*kgo.Record) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	missing := maps.Clone(a.assigned)
	for _, r := range records {
		delete(missing, r.Partition)
	}
	return len(missing) == 0
}

// produce writes "TRANSACTION OFFSET VALUE" for each record. Half of the
// transactions continue to produce after a hold.
func (a *copierApp) produce(txn string, records []*kgo.Record) {
	if len(records) == 0 {
		return
	}
	script, chosen := a.script.Load(), min(a.r.IntN(2*len(records)), len(records)-1)
	for i, r := range records {
		out := &kgo.Record{Partition: r.Partition, Value: fmt.Appendf(nil, "%s %d %s", txn, r.Offset, r.Value)}
		if i == chosen && script.FailRecord {
			out.Key = make([]byte, (1+a.r.IntN(2))*oversizedKey)
		}
		a.session.Produce(context.Background(), out, nil)
		if i == chosen && script.Hold == beforeEnd {
			must(0, a.session.Client().Flush(context.Background()))
			a.hold(beforeEnd)
		}
	}
	time.Sleep(time.Duration(a.r.IntN(40)) * time.Millisecond) // simulated processing
}

func (a *copierApp) hold(at holdPoint) {
	if a.script.Load().Hold == at && !a.held.Swap(true) {
		copierEvent{Held: true}.send()
		<-a.released
	}
}

// commitKeys include OffsetCommit, which a session must never send.
var commitKeys = []kmsg.Key{kmsg.TxnOffsetCommit, kmsg.OffsetCommit, kmsg.EndTxn}

// onRequest is the copier's testnet.Rule.
func (a *copierApp) onRequest(r testnet.Request) (lose bool) {
	script, dial := a.script.Load(), new(net.Dialer).DialContext
	if !slices.Contains(commitKeys, r.Key()) {
		return false
	}
	if a.Replay && rand.IntN(10) == 0 {
		time.AfterFunc(rand.N(time.Second), func() { _ = r.Deliver(dial) }) // the broker may be down
	}
	if script.Delay && a.firstOfType(r.Key()) {
		copierEvent{Delayed: &r}.send()
		return true
	}
	if r.Key() != kmsg.EndTxn {
		return false
	}
	a.hold(beforeEndTxn)
	switch {
	case script.LoseRequests:
		a.lost.Store(true)
		return true
	case script.LoseResponse && !a.lost.Swap(true):
		return r.Deliver(dial) == nil
	}
	return script.LoseResponse && script.ShortDeadline // the outcome stays unknown
}

func (a *copierApp) firstOfType(key kmsg.Key) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	first := !slices.Contains(a.delayed, key)
	a.delayed = append(a.delayed, key)
	return first
}
