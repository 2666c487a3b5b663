package txns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
)

// End rechecks a hanging transaction and writes a marker that [Proof.Refusal] allows. It refuses
// any other verdict: Kafka accepts a marker in a running transaction and later commits
// the rest of it.
//
// A marker is unconditional, and a silent producer may yet add the partition and
// commit. End therefore fences the producer first, if the ACLs allow it. The marker has
// the records' epoch, so Kafka refuses it if the producer has since written in a later one.
func (in *Inspector) End(ctx context.Context, f Finding, m Marker, o Overrides) error {
	if f.Verdict != Hanging {
		return fmt.Errorf("no marker written: the transaction is %s", f.Verdict)
	}
	if err := f.Proof.Refusal(m, o); err != nil {
		return fmt.Errorf("no marker written: %w", err)
	}
	f, err := in.reconfirm(ctx, f)
	if err == nil && f.Unfenced() {
		f, err = in.fenceOwner(ctx, f)
	}
	if err != nil {
		return fmt.Errorf("no marker written: %w", cmp.Or(ctx.Err(), err))
	}
	return in.writeMarker(ctx, f, m)
}

// ErrProducerActive is the reason to refuse a marker if [Finding.ProducerActive].
var ErrProducerActive = errors.New("the producer is running transactions, and the marker could land in its next one")

// reconfirm returns the current state of a hanging transaction, or the reason why
// it must not get a marker.
func (in *Inspector) reconfirm(ctx context.Context, f Finding) (Finding, error) {
	switch current := in.confirm(ctx, []Finding{f}); {
	case len(current) == 0:
		return f, errors.New("the transaction has ended")
	case current[0].Verdict != Hanging:
		return f, fmt.Errorf("the verdict changed to %s (%s)", current[0].Verdict, current[0].Reason)
	case current[0].active:
		return f, ErrProducerActive
	default:
		return current[0], ctx.Err()
	}
}

// fenceOwner ends the epoch of a hanging transaction, and then rechecks it.
func (in *Inspector) fenceOwner(ctx context.Context, f Finding) (Finding, error) {
	// Fencing harms the application, and is in vain without the ACL to write the marker. Kafka
	// checks that ACL first, so a marker for a nonexistent partition tests it and writes nothing.
	probe := f
	probe.Partition = math.MaxInt32
	if err := in.sendMarker(ctx, probe, Abort); errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return f, err
	}
	err := in.fence(ctx, f.owner)
	denied := errors.Is(err, kerr.TransactionalIDAuthorizationFailed)
	if err != nil && !denied {
		return f, err
	}
	if in.OnFence != nil {
		in.OnFence(err)
	}
	if f, err = in.reconfirm(ctx, f); err == nil && f.Unfenced() && !denied {
		err = errors.New("the coordinator has not yet raised the producer's epoch")
	}
	return f, err
}

// writeMarker never retries, because a second marker could land in the
// producer's next transaction.
func (in *Inspector) writeMarker(ctx context.Context, f Finding, m Marker) error {
	err := in.sendMarker(ctx, f, m)
	code, ok := errors.AsType[*kerr.Error](err)
	rejected := ok && !code.Retriable
	if err == nil || rejected || errors.Is(err, errUnsupported) {
		return err
	}
	return fmt.Errorf("the marker may or may not have been written: %w", err)
}

func (in *Inspector) sendMarker(ctx context.Context, f Finding, m Marker) error {
	marker := kmsg.NewWriteTxnMarkersRequestMarker()
	marker.Committed = m == Commit
	marker.ProducerID = f.ProducerID
	marker.ProducerEpoch = f.ProducerEpoch
	marker.CoordinatorEpoch = max(0, f.CoordinatorEpoch) // a higher epoch would fence the coordinator
	marker.Topics = []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: f.Topic, Partitions: []int32{f.Partition}}}
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Markers = append(req.Markers, marker)
	resp, err := req.RequestWith(ctx, in.bounded(in.Client.Broker(int(f.Leader)).Request))
	if err == nil {
		err = broker.ErrOmitted
		if r := resp.Markers; len(r) > 0 && len(r[0].Topics) > 0 && len(r[0].Topics[0].Partitions) > 0 {
			err = kerr.ErrorForCode(r[0].Topics[0].Partitions[0].ErrorCode)
		}
	}
	return wrap(kmsg.WriteTxnMarkers, f.Leader, err)
}

// AfterEnd returns the LSO of an ended transaction's partition, and the next
// transaction that holds it, if any.
func (in *Inspector) AfterEnd(ctx context.Context, ended Finding) (lso int64, next []Finding, err error) {
	scope := []TopicPartition{ended.TopicPartition}
	if next, err = in.Blocked(ctx, scope); err != nil {
		return -1, nil, err
	}
	if slices.ContainsFunc(next, func(f Finding) bool { return f.StartOffset == ended.StartOffset }) {
		return next[0].LastStableOffset, next, errors.New("the transaction is still open")
	}
	lso, err = in.lastStableOffset(ctx, ended.TopicPartition)
	return lso, next, err
}

// Describe returns the coordinator's state of a transactional ID.
func (in *Inspector) Describe(ctx context.Context, id string) (Transaction, error) {
	states, err := broker.Hedge(ctx, func(ctx context.Context) ([]describedState, error) { // any broker finds the coordinator
		return describe(ctx, in.bounded(in.Client.Request), []string{id})
	})
	if err == nil {
		err = kerr.ErrorForCode(states[0].ErrorCode)
	}
	if err != nil {
		return Transaction{}, wrap(kmsg.DescribeTransactions, AnyBroker, err)
	}
	return newTransaction(states[0], AnyBroker), nil
}

// terminateTimeout limits the wait for a terminated transaction's markers.
const terminateTimeout = 30 * time.Second

// Terminate fences the producer of an ongoing transaction, so that the coordinator
// aborts it in all partitions. It waits for the markers and returns the new state.
// The producer may have committed first.
func (in *Inspector) Terminate(ctx context.Context, t Transaction) (Transaction, error) {
	deadline := time.Now().Add(terminateTimeout)
	for current := t; ; {
		unchanged := current.Ongoing() && current.ProducerEpoch == t.ProducerEpoch && current.Started.Equal(t.Started)
		switch {
		case !unchanged && !current.ending():
			return current, nil
		case time.Now().After(deadline):
			return current, fmt.Errorf("the transaction is still in state %s after %s", current.State, terminateTimeout)
		case unchanged: // fencing again after a change could hit a restarted producer
			if err := in.fence(ctx, t); err != nil {
				return current, err
			}
		}
		contexts.Sleep(ctx, retryBackoff)
		var err error
		if current, err = in.Describe(ctx, t.ID); err != nil {
			return t, fmt.Errorf("the abort was requested, but its outcome is unknown: %w", cmp.Or(ctx.Err(), err))
		}
	}
}

func (in *Inspector) fence(ctx context.Context, t Transaction) error {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = &t.ID
	req.TransactionTimeoutMillis = int32(min(t.Timeout, terminateTimeout).Milliseconds())
	resp, err := req.RequestWith(ctx, in.bounded(in.Client.Request))
	if err == nil && resp.ErrorCode != kerr.ConcurrentTransactions.Code { // the normal response once the abort has begun
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	return wrap(kmsg.InitProducerID, AnyBroker, err)
}
