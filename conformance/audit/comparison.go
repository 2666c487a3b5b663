package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
)

// maxFollowedKeys is the size of a keyLedger at which a comparison takes no further differences.
// Later records of the same keys may double it.
const maxFollowedKeys = 500_000

// compareReplicas compares the logs from the highest log start offset. It starts again if retention
// overtakes it, and without a replica that fails.
func compareReplicas(ctx context.Context, w Window, logs []*replicaLog, onProgress func(offsets int64)) *Result {
	result := &Result{Window: w}
	byRecord := slices.ContainsFunc(logs, func(l *replicaLog) bool { return l.byRecord })
	for _, l := range logs {
		l.byRecord = byRecord // the copies of a batch must meet
	}
	for left, previous := slices.Clone(logs), int64(-1); len(left) > 1; {
		c := &comparison{result: result, logs: left, onProgress: onProgress, from: w.From, until: w.Until, position: w.From}
		err := c.run(ctx)
		if err == nil {
			break
		}
		if errors.Is(err, kerr.OffsetOutOfRange) && c.from > previous {
			previous = c.from
			continue
		}
		result.undecided(c.from, w.Until, reasonOf(ctx, err))
		failed, ok := errors.AsType[*replicaError](err)
		if !ok || ctx.Err() != nil {
			break
		}
		left = slices.DeleteFunc(left, func(l *replicaLog) bool { return l == failed.log })
	}
	for _, l := range logs {
		result.Bytes += l.bytes
		result.includeFindings(&l.jumps)
	}
	return result
}

// comparison merges the logs of a partition's replicas by offset. Compaction keeps the offsets and
// the producer of a batch, so the copies of a batch meet.
type comparison struct {
	result     *Result
	logs       []*replicaLog
	onProgress func(offsets int64)

	from, until int64 // differences count only in this range
	position    int64 // the end of the reported progress

	keys *keyLedger
	open map[txnKey]*comparedTxn
	// awaited counts the open transactions that have inWindow set.
	awaited int

	// firstLone is the first record of the range that some replica lacks. Its lacking is empty if there is none.
	firstLone version
}

// txnKey is a producer on the replica with an index in logs.
type txnKey struct {
	replica    int
	producerID int64
}

type comparedTxn struct {
	txnData
	writes   txnWrites
	inWindow bool
}

func (c *comparison) run(ctx context.Context) error {
	if err := c.compareLSOs(ctx); err != nil {
		return err
	}
	for _, l := range c.logs {
		c.from = max(c.from, l.logStart)
	}
	for _, l := range c.logs {
		l.seek(c.from)
	}
	c.keys = newKeyLedger(len(c.logs))
	c.open = map[txnKey]*comparedTxn{}
	if err := c.merge(ctx, c.until, func() bool { return c.position < c.until }); err != nil {
		return err
	}
	unsettled := func() bool { return c.keys.size() > 0 || c.awaited > 0 }
	if !unsettled() && c.firstLone.lacking == 0 {
		return nil
	}
	// A cleaner stays below the LSO. So if a record has replaced one that was absent just now, it
	// lies below this offset, with its marker.
	end, err := c.logs[0].highWatermark(ctx)
	if err == nil {
		err = c.merge(ctx, end, unsettled)
	}
	if err != nil {
		return err
	}
	return c.checkLoneRecords(ctx, end)
}

// merge compares the batches below end, while more is true.
func (c *comparison) merge(ctx context.Context, end int64, more func() bool) error {
	copies := make([]*model.Batch, len(c.logs)) // by replica; nil where it lacks the batch
	for more() {
		b, err := c.takeCopies(ctx, end, copies)
		switch {
		case err != nil, b == nil:
			return err
		case endsTxn(b):
			err = c.endTxns(ctx, b, copies)
		case !b.Control():
			c.extendTxns(copies)
			err = c.compareRecords(ctx, b, copies)
		}
		if err == nil {
			err = c.advance(b.Last + 1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// takeCopies fills copies with the batch that has the lowest offset, and returns one of them or nil.
func (c *comparison) takeCopies(ctx context.Context, end int64, copies []*model.Batch) (lowest *model.Batch, err error) {
	for i, l := range c.logs {
		copies[i], err = l.peek(ctx, end)
		if err != nil {
			return nil, err
		}
		if b := copies[i]; b != nil && (lowest == nil || b.Base < lowest.Base || b.Base == lowest.Base && b.Count > lowest.Count) {
			lowest = b
		}
	}
	for i, b := range copies {
		switch {
		case b == nil, b.Base > lowest.Last:
			copies[i] = nil
		case isCopy(b, lowest):
			c.logs[i].take()
		default:
			return nil, c.reportDivergence(ctx, b.Base, copies, slices.Index(copies, lowest), i)
		}
	}
	return lowest, nil
}

// isCopy reports whether compaction can explain all differences between two headers.
func isCopy(a, b *model.Batch) bool {
	return a.Base == b.Base && a.Last == b.Last && a.ProducerID == b.ProducerID && a.Epoch == b.Epoch &&
		(a.Kind == b.Kind || a.Control() && b.Control() && min(a.Count, b.Count) == 0)
}

// advance reports progress, and enforces the limits on memory.
func (c *comparison) advance(offset int64) error {
	if n := min(offset, c.until) - c.position; n > 0 {
		c.onProgress(n)
		c.position += n
	}
	switch {
	case c.keys.size() > 2*maxFollowedKeys, len(c.open) > maxOpenTxns*len(c.logs):
		return errors.New("the open transactions are too large or too many to compare; audit a smaller window")
	case c.keys.size() > maxFollowedKeys && offset < c.until:
		c.result.undecided(offset, c.until, fmt.Sprintf("not compared, after %d records that only some replicas have compacted; audit these offsets separately", maxFollowedKeys))
		c.until = offset
	}
	return nil
}

func (c *comparison) extendTxns(copies []*model.Batch) {
	for i, b := range copies {
		if b == nil || !b.Transactional() {
			continue
		}
		key := txnKey{i, b.ProducerID}
		if txn := c.open[key]; txn != nil {
			txn.extend(b)
			continue
		}
		txn := &comparedTxn{newTxnData(b), txnWrites{}, b.Base < c.until}
		c.open[key] = txn
		if txn.inWindow {
			c.awaited++
		}
	}
}

// endTxns applies a marker. A record has one outcome if every replica with the record has its marker.
func (c *comparison) endTxns(ctx context.Context, marker *model.Batch, copies []*model.Batch) error {
	for i, own := range copies {
		key := txnKey{i, marker.ProducerID}
		txn := c.open[key]
		if txn == nil {
			continue
		}
		delete(c.open, key)
		c.keys.end(i, txn.writes, own != nil && own.Kind == model.CommitMarker)
		if !txn.inWindow {
			continue
		}
		c.awaited--
		if own == nil { // the replica's own audit reports an emptied one
			if err := c.reportAbsentMarker(ctx, c.logs[i], txn.txnData, c.logs[slices.Index(copies, marker)], marker); err != nil {
				return err
			}
		}
	}
	return nil
}

// compareRecords passes the records of a data batch to the ledger.
func (c *comparison) compareRecords(ctx context.Context, b *model.Batch, copies []*model.Batch) error {
	if c.keys.size() == 0 && !slices.ContainsFunc(copies, func(other *model.Batch) bool { return other == nil || other.CRC != b.CRC }) {
		return nil
	}
	records, err := decodeCopies(copies)
	if err != nil {
		return fmt.Errorf("batch at offset %d: %w", b.Base, err)
	}
	writes := make([]txnWrites, len(copies))
	for i, own := range copies {
		if own != nil && own.Transactional() {
			writes[i] = c.open[txnKey{i, b.ProducerID}].writes
		}
	}
	for {
		holder, lacking := lowestRecord(records)
		if holder < 0 {
			return nil
		}
		r := &records[holder][0]
		counted := lacking
		if r.Offset < c.from || r.Offset >= c.until {
			counted = 0
		}
		if c.firstLone.lacking == 0 {
			c.firstLone = version{offset: r.Offset, lacking: counted}
		}
		for i := range records {
			if lacking.has(i) {
				continue
			}
			if own := &records[i][0]; !bytes.Equal(own.Key, r.Key) || !bytes.Equal(own.Value, r.Value) {
				return c.reportDivergence(ctx, r.Offset, copies, holder, i)
			}
			c.keys.add(i, writes[i], r, counted)
			records[i] = records[i][1:]
		}
	}
}

// decodeCopies returns the records by replica. It decodes equal copies once.
func decodeCopies(copies []*model.Batch) (records [][]model.Record, err error) {
	records = make([][]model.Record, len(copies))
	for i, b := range copies {
		if b == nil {
			continue
		}
		if twin := slices.IndexFunc(copies[:i], func(other *model.Batch) bool { return other != nil && other.CRC == b.CRC }); twin >= 0 {
			records[i] = records[twin]
			continue
		}
		records[i], err = b.Records()
		if err != nil {
			return nil, err
		}
	}
	return records, nil
}

// lowestRecord returns a replica whose first record has the lowest offset, or -1, and the replicas without that record.
func lowestRecord(records [][]model.Record) (holder int, lacking replicaSet) {
	holder = -1
	for i, own := range records {
		if len(own) > 0 && (holder < 0 || own[0].Offset < records[holder][0].Offset) {
			holder = i
		}
	}
	for i, own := range records {
		if len(own) == 0 || own[0].Offset != records[holder][0].Offset {
			lacking |= 1 << i
		}
	}
	return holder, lacking
}
