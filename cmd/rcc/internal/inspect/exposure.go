package inspect

import (
	"context"
	"errors"
	"fmt"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/segment"
)

// exposure says whether one replica lets other clients get an aborted record.
//
// They drop the record only if the response lists its transaction, and a faulty replica omits it
// from some responses. Kafka searches further for a response that ends later, wherever it starts.
// So the response that ends at the record's batch is the worst case.
type exposure struct {
	Status exposureStatus `json:"status"`
	Reason string         `json:"reason"`
	Broker *int32         `json:"broker,omitempty"` // nil for a directory
}

type exposureStatus string

const (
	exposed         exposureStatus = "exposed"
	filtered        exposureStatus = "filtered"
	unknownExposure exposureStatus = "unknown"
)

// notListed is the first offset of a transaction that a response omits.
const notListed = -1

func (s *search) checkExposure(ctx context.Context, src source) *exposure {
	first, err := src.listedFrom(ctx, s.Batch)
	x := &exposure{Status: filtered}
	replica := "this directory's index"
	if l, ok := src.(*live); ok {
		x.Broker = new(l.at.Leader)
		replica = fmt.Sprint("broker ", l.at.Leader)
	}
	if err == nil && first != notListed {
		err = s.checkListedStart(ctx, src, first)
	}
	switch {
	case err != nil:
		x.Status = unknownExposure
		x.Reason = cli.OneLine(err.Error())
	case first == notListed:
		x.Status = exposed
		x.Reason = replica + " omits its transaction from a response that ends at this batch"
	default:
		x.Reason = replica + " lists its transaction in a response that ends at this batch"
	}
	return x
}

// checkListedStart covers the responses that start earlier. A client forgets a listed transaction
// at its producer's next abort marker, so none may lie between the listed start and the record.
func (s *search) checkListedStart(ctx context.Context, src source, first int64) error {
	if s.live && first < s.Batch.BaseOffset { // a directory was read from its start
		_, err := src.scan(ctx, first, segment.Visitor{Batch: func(b *segment.Batch, _ *segment.Transaction) error {
			if b.LastOffset() >= s.Offset {
				return errDone
			}
			s.noteAbort(b)
			return nil
		}})
		if errors.Is(err, errNotFences) { // the next scan reports the hole instead
			return s.checkListedStart(ctx, src, first)
		}
		if err != nil && !errors.Is(err, errDone) {
			return err
		}
	}
	if at, ok := s.earlierAborts[s.Batch.ProducerID]; ok && at >= first {
		return fmt.Errorf("its transaction is listed from offset %d, so a client may end it at the earlier abort marker at offset %d", first, at)
	}
	return nil
}

// noteAbort takes a batch before the record.
func (s *search) noteAbort(b *segment.Batch) {
	if b.Kind == abortset.Abort {
		s.earlierAborts[b.ProducerID()] = b.FirstOffset
	}
}

func (d *directory) listedFrom(_ context.Context, h *header) (int64, error) {
	e, err := d.log.ListedEntry(h.ProducerID, h.LastOffset, *h.Position+h.Bytes)
	if e == nil {
		return notListed, err
	}
	return e.FirstOffset, nil
}

// listedFrom repeats a request whose response omits the transaction, because a healthy replica does that once if
// the request races with its cleaner.
func (l *live) listedFrom(ctx context.Context, h *header) (int64, error) {
	first, err := l.fetchListed(ctx, h)
	if err != nil || first != notListed {
		return first, err
	}
	first, err = l.fetchListed(ctx, h)
	if err == nil && first != notListed {
		err = errors.New("one response omitted its transaction, but the next listed it")
	}
	return first, err
}

func (l *live) fetchListed(ctx context.Context, h *header) (int64, error) {
	if h.LastOffset >= l.sampled.lso {
		return notListed, fmt.Errorf("an open transaction holds the LSO at %d, so the broker does not serve it yet", l.sampled.lso)
	}
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(l.client.Kgo)) // the outcome is known, and must not wait long
	defer cancel()
	first := int64(notListed)
	failure := errors.New("the broker no longer returns this batch")
	cur := &leader.Cursor{Partition: l.at, Next: h.LastOffset, End: h.LastOffset + 1, Size: int32(h.Bytes)}
	cur.Consume = func(f *leader.Fetched) error {
		cur.Next = cur.End
		b, rest, err := batchdecode.Next(f.RecordBatches)
		if err != nil || b.LastOffset() != h.LastOffset || b.ProducerID() != h.ProducerID || b.RecordCount() == 0 {
			return err
		}
		failure = nil
		for _, a := range f.AbortedTransactions {
			if a.ProducerID == h.ProducerID && a.FirstOffset <= h.LastOffset {
				first = max(first, a.FirstOffset)
			}
		}
		if len(rest) > 0 && first != notListed {
			failure = errors.New("the broker's response does not end at this batch")
		}
		return nil
	}
	l.client.Read(ctx, broker.ReadCommitted, []*leader.Cursor{cur})
	if cur.Err != nil {
		failure = cli.WrapRequestError("reading it at read_committed", cur.Err)
		cur.Err = nil
	}
	return first, failure
}

func (x *exposure) verdict() string {
	switch x.Status {
	case exposed:
		return "must not be delivered, but other clients can get it"
	case filtered:
		return "is not delivered by this replica"
	default:
		return "must not be delivered, but whether other clients can get it is unknown"
	}
}

func (x *exposure) text() string {
	if x == nil {
		return ""
	}
	result := map[exposureStatus]string{exposed: "can get it", filtered: "drop it", unknownExposure: "unknown"}[x.Status]
	text := fmt.Sprintf("clients %s: %s\n", result, escape.Printable(x.Reason))
	text += "        only this replica was checked; rcc check audit --replicas checks all\n"
	if x.Status == exposed {
		text += "        see docs/kafka-faults.md#omitted-transactions\n"
	}
	return text
}
