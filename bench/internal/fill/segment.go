package fill

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/batchtest"
)

// recoveryTimeout replaces the usual timeout of a start, which is too short for millions of batches on a busy machine.
const recoveryTimeout = 10 * time.Minute

// Segments creates the topics of shapes with Producers, and restarts the broker. It writes
// their segment files, because producing a million transactions takes too long.
func (w *Writer) Segments(ctx context.Context, broker *localkafka.Node, shapes []dataset.Shape) error {
	for _, s := range shapes {
		if _, err := w.Open(ctx, s.Topic(), s.Partitions); err != nil {
			return err
		}
	}
	if err := broker.Stop(ctx); err != nil {
		return err
	}
	for _, s := range shapes {
		pool, err := encodePool(s)
		if err != nil {
			return err
		}
		for p := range s.Partitions {
			if err := replaceSegment(broker.PartitionDir(s.Topic(), p), encodeLog(s, pool, p)); err != nil {
				return err
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	if err := broker.Start(ctx); err != nil {
		return err
	}
	for _, s := range shapes {
		t, err := w.Open(ctx, s.Topic(), s.Partitions)
		if err != nil {
			return err
		}
		if end := s.Offset(s.Batches()); slices.Min(t.Ends) != end {
			return fmt.Errorf("the broker recovered %s up to the offsets %v, want %d", t.Name, t.Ends, end)
		}
	}
	return nil
}

// replaceSegment replaces the first segment of a partition. A broker that finds no offset
// index recovers the segment, which also builds its transaction index.
func replaceSegment(dir string, log []byte) error {
	name := filepath.Join(dir, "00000000000000000000")
	return errors.Join(os.WriteFile(name+".log", log, 0o644), os.RemoveAll(name+".index"))
}

func encodeLog(s dataset.Shape, pool []kmsg.RecordBatch, partition int32) (log []byte) {
	now := time.Now().UnixMilli() // retention would delete an old segment
	stamp := func(r batchtest.Record) batchtest.Record {
		r.Timestamp = now
		return r
	}
	for _, e := range s.Log(partition) {
		if e.Marker {
			marker := batchtest.Abort
			if s.Committed(e.Batch) {
				marker = batchtest.Commit
			}
			log = append(log, marker(e.Offset, e.ProducerID).Epoch(e.Epoch).Each(stamp).Bytes()...)
			continue
		}
		b := pool[s.PoolIndex(partition, e.Batch)]
		b.FirstOffset = e.Offset
		b.Attributes |= transactional
		b.ProducerID = e.ProducerID
		b.ProducerEpoch = e.Epoch
		b.FirstSequence = e.Sequence
		log = append(log, seal(partition, b).Records...)
	}
	return log
}
