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

// Producer is a synchronous protocol-level producer. It sends one request per
// batch, retries only failed requests and does no background work. Scenarios may
// change its fields to send invalid requests.
type Producer struct {
	T               *T
	TransactionalID string // "" if non-transactional
	TxnVersion      TxnVersion
	TxnTimeout      time.Duration
	ExactTimeout    bool // never reduce TxnTimeout to the cluster's maximum
	timeoutReduced  bool // TxnTimeout was reduced to fit the cluster's maximum

	ID       int64
	Epoch    int16
	Sequence map[model.Partition]int32 // base sequence of the next batch
	Added    map[model.Partition]bool  // partitions added to the open transaction
	Written  map[model.Partition]bool  // partitions written in the open transaction
	groups   map[*Group]bool           // groups added to the open transaction

	LaneSuffix string // separates the connections of producers that share a transactional ID

	TxnStart    time.Time // start of the open transaction; zero before its first request
	txn, values int       // numbers of the next transaction and the last value
	Codec       kgo.CompressionCodec
	Keys        [][]byte  // record keys of the next batch, or nil
	Padding     int       // bytes added to each value
	Timestamp   time.Time // batch timestamp; zero means the current time
}

// DefaultTxnTimeout is a transaction timeout longer than any scenario.
const DefaultTxnTimeout = 5 * time.Minute

// NewProducer returns an initialized producer with a new transactional ID and
// the scenario's transaction version.
func (t *T) NewProducer() *Producer {
	return t.NewProducerWithID(t.NewTransactionalID(), DefaultTxnTimeout)
}

// NewTransactionalID returns an unused transactional ID.
func (t *T) NewTransactionalID() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.names++
	return fmt.Sprintf("%s%d", t.TransactionalIDPrefix(), t.names)
}

// NewProducerWithID returns an initialized producer with the given transactional
// ID. This fences any earlier producer with that ID and ends its open
// transaction.
func (t *T) NewProducerWithID(name string, timeout time.Duration) *Producer {
	w := t.NewUninitializedProducer(name, timeout)
	w.Init()
	return w
}

// NewUninitializedProducer returns a producer that has not sent InitProducerId.
func (t *T) NewUninitializedProducer(name string, timeout time.Duration) *Producer {
	return &Producer{
		T: t, TransactionalID: name, TxnVersion: t.TxnVersion, TxnTimeout: timeout, ID: -1, Epoch: -1,
		Sequence: map[model.Partition]int32{}, Added: map[model.Partition]bool{}, Written: map[model.Partition]bool{},
		groups: map[*Group]bool{},
	}
}

// WriteNonTransactional writes n records without a producer ID and returns the base offset.
func (t *T) WriteNonTransactional(p model.Partition, n int) int64 {
	w := &Producer{T: t, TxnVersion: t.TxnVersion, ID: -1, Epoch: -1, Sequence: map[model.Partition]int32{}}
	return w.Write(p, n)
}

// Transactional reports whether the producer writes in transactions.
func (w *Producer) Transactional() bool { return w.TransactionalID != "" }

// Coordinator returns the transaction coordinator, or [wire.Bootstrap] for a
// non-transactional producer.
func (w *Producer) Coordinator() int32 {
	if !w.Transactional() {
		return wire.Bootstrap
	}
	return w.T.Coordinator(w.TransactionalID, wire.TxnCoordinator)
}

// lane names the producer's dedicated coordinator connection.
func (w *Producer) lane() string { return "txn " + w.TransactionalID + w.LaneSuffix }

// Init obtains a producer ID and epoch, or stops the scenario.
func (w *Producer) Init() {
	if r := w.TryInit(); !r.OK() {
		r.Stop(w.T, "InitProducerId")
	}
}

// TryInit is like Init but returns the response.
func (w *Producer) TryInit() Response { return w.TryInitAs(-1, -1) }

// TryInitAs is like TryInit but sends a current producer ID and epoch (KIP-360),
// or -1 for none. It reduces a TxnTimeout that the cluster rejects, unless
// ExactTimeout is set.
func (w *Producer) TryInitAs(id int64, epoch int16) Response {
	if w.ExactTimeout {
		return w.initOnce(id, epoch)
	}
	w.capTxnTimeout()
	r := w.initOnce(id, epoch)
	for r.HasError(invalidTimeoutErrors) && w.reduceTxnTimeout() {
		r = w.initOnce(id, epoch)
		if r.OK() {
			w.T.run.maxTxnTimeout.Store(int64(w.TxnTimeout))
		}
	}
	return r
}

func (w *Producer) initOnce(id int64, epoch int16) Response {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = w.T.APIVersion(kmsg.InitProducerID, w.maxInitVersion())
	req.TransactionTimeoutMillis = int32(w.TxnTimeout.Milliseconds())
	if w.Transactional() {
		req.TransactionalID = &w.TransactionalID
	}
	req.ProducerID = id
	req.ProducerEpoch = epoch
	w.T.MarkTxnEnding(w.TransactionalID)
	r := w.T.Retry("InitProducerId", func() Response {
		return ResponseOf(w.T.Do(w.Coordinator(), w.lane(), req))
	})
	if r.OK() {
		resp := r.Exchange.Response.(*kmsg.InitProducerIDResponse)
		w.T.recordTxnEnd(w.TransactionalID, model.Aborted)
		w.startEpoch(resp.ProducerID, resp.ProducerEpoch)
	}
	return r
}

// maxInitVersion returns the highest InitProducerId version to send.
func (w *Producer) maxInitVersion() int16 { return 5 }

// startEpoch adopts a new producer ID and epoch and resets the sequences and
// transaction state.
func (w *Producer) startEpoch(id int64, epoch int16) {
	w.ID = id
	w.Epoch = epoch
	w.TxnStart = time.Time{}
	clear(w.Sequence)
	clear(w.Added)
	clear(w.Written)
	clear(w.groups)
}

// TxnPartitions returns the sorted partitions of the open transaction.
func (w *Producer) TxnPartitions() []model.Partition {
	return slices.SortedFunc(maps.Keys(w.Added), model.ComparePartitions)
}

// TransactionalIDPrefix returns the prefix of the scenario's transactional IDs.
func (t *T) TransactionalIDPrefix() string {
	return t.Options().Prefix + t.label() + "-x"
}
