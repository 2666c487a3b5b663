package harness

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Producer is a producer that does exactly as it is told: one request for each
// batch, nothing repeated but what did not take effect, nothing in the
// background. Its fields may be changed to make it lie.
type Producer struct {
	T               *T
	TransactionalID string // transactional ID, "" for one that only has a producer ID
	TxnVersion      TxnVersion
	TxnTimeout      time.Duration
	ExactTimeout    bool // the timeout is what it is, whatever the cluster allows
	cut             bool // the timeout is shorter than it was to be, as the cluster does not allow that

	ID       int64
	Epoch    int16
	Sequence map[model.Partition]int32 // of the next batch
	Added    map[model.Partition]bool  // of the open transaction
	Written  map[model.Partition]bool  // in the open transaction
	groups   map[*Group]bool           // whose offsets are part of the open transaction

	LaneSuffix string // keeps its requests apart from those of another producer of its name

	TxnStart    time.Time // the open transaction; zero: nothing of it was sent yet
	txn, values int       // numbers of the next transaction and the last value
	Codec       kgo.CompressionCodec
	Keys        [][]byte  // of the next batch; nil: none
	Padding     int       // bytes added to each value
	Timestamp   time.Time // of the next batches; zero: now
}

// DefaultTxnTimeout is a transaction timeout that no scenario outlives.
const DefaultTxnTimeout = 5 * time.Minute

// NewProducer makes a transactional producer of the trial's level under a new
// transactional ID.
func (t *T) NewProducer() *Producer {
	return t.NewProducerWithID(t.NewTransactionalID(), DefaultTxnTimeout)
}

// NewTransactionalID is a transactional ID that nobody has used.
func (t *T) NewTransactionalID() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.names++
	return fmt.Sprintf("%s%d", t.TransactionalIDPrefix(), t.names)
}

// NewProducerWithID makes a producer under a transactional ID, which ends what an
// older one of that ID left open.
func (t *T) NewProducerWithID(name string, timeout time.Duration) *Producer {
	w := t.NewUninitializedProducer(name, timeout)
	w.Init()
	return w
}

// NewUninitializedProducer is a producer that has not asked for its producer ID yet.
func (t *T) NewUninitializedProducer(name string, timeout time.Duration) *Producer {
	return &Producer{
		T: t, TransactionalID: name, TxnVersion: t.TxnVersion, TxnTimeout: timeout, ID: -1, Epoch: -1,
		Sequence: map[model.Partition]int32{}, Added: map[model.Partition]bool{}, Written: map[model.Partition]bool{},
		groups: map[*Group]bool{},
	}
}

// WriteNonTransactional writes n records without a producer ID.
func (t *T) WriteNonTransactional(p model.Partition, n int) {
	w := &Producer{T: t, TxnVersion: t.TxnVersion, ID: -1, Epoch: -1, Sequence: map[model.Partition]int32{}}
	w.Write(p, n)
}

// Transactional reports whether the producer writes in transactions.
func (w *Producer) Transactional() bool { return w.TransactionalID != "" }

// Coordinator is who ends the producer's transactions.
func (w *Producer) Coordinator() int32 {
	if !w.Transactional() {
		return wire.Bootstrap
	}
	return w.T.Coordinator(w.TransactionalID, wire.TxnCoordinator)
}

// lane keeps the producer's requests to coordinators on a connection of its own.
func (w *Producer) lane() string { return "txn " + w.TransactionalID + w.LaneSuffix }

// Init asks for the producer ID and the epoch.
func (w *Producer) Init() {
	if r := w.TryInit(); !r.OK() {
		r.Stop(w.T, "InitProducerId")
	}
}

// TryInit is init, for answers that a script wants to see.
func (w *Producer) TryInit() Response { return w.TryInitAs(-1, -1) }

// TryInitAs is TryInit by a producer that says which producer ID and epoch it
// has (KIP-360), -1 for none. Where the cluster does not allow its timeout, it
// has a shorter one from then on.
func (w *Producer) TryInitAs(id int64, epoch int16) Response {
	if w.ExactTimeout {
		return w.initOnce(id, epoch)
	}
	w.allowed()
	r := w.initOnce(id, epoch)
	for r.HasError(tooLong) && w.shorten() {
		if r = w.initOnce(id, epoch); r.OK() {
			w.T.run.longest.Store(int64(w.TxnTimeout))
		}
	}
	return r
}

func (w *Producer) initOnce(id int64, epoch int16) Response {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = w.T.APIVersion(kmsg.InitProducerID, w.initLimit())
	req.TransactionTimeoutMillis = int32(w.TxnTimeout.Milliseconds())
	if w.Transactional() {
		req.TransactionalID = &w.TransactionalID
	}
	req.ProducerID, req.ProducerEpoch = id, epoch
	w.T.MarkTxnEnding(w.TransactionalID)
	r := w.T.Retry("InitProducerId", func() Response {
		return ResponseOf(w.T.Do(w.Coordinator(), w.lane(), req))
	})
	if r.OK() {
		resp := r.Exchange.Response.(*kmsg.InitProducerIDResponse)
		w.begin(resp.ProducerID, resp.ProducerEpoch)
	}
	return r
}

// initLimit keeps a producer of TV1 below the version that is made for TV2.
func (w *Producer) initLimit() int16 { return 5 }

// begin takes over a new epoch, in which sequences begin at 0.
func (w *Producer) begin(id int64, epoch int16) {
	w.ID, w.Epoch, w.TxnStart = id, epoch, time.Time{}
	clear(w.Sequence)
	clear(w.Added)
	clear(w.Written)
	clear(w.groups)
}

// TxnPartitions are the partitions of the open transaction, in order.
func (w *Producer) TxnPartitions() []model.Partition {
	return slices.SortedFunc(maps.Keys(w.Added), model.ComparePartitions)
}

// TransactionalIDPrefix begins the names of the trial's transactional IDs.
func (t *T) TransactionalIDPrefix() string {
	return t.Options().Prefix + t.label() + "-x"
}
