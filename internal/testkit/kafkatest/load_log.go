package kafkatest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// PartitionLog holds every data record of a partition, with outcomes derived
// from the transaction markers.
type PartitionLog struct {
	Records []LogRecord
	Markers int

	open map[int64][]int // indexes into Records of each producer's open transaction
	end  int64           // one past the last record or marker
}

// ReadLog reads a topic written by a [Load] up to the given end offsets
// (exclusive). It uses kgo at read_uncommitted and keeps control records.
func (c *Cluster) ReadLog(t testing.TB, topic string, ends map[int32]int64) map[int32]*PartitionLog {
	t.Helper()
	logs := map[int32]*PartitionLog{}
	start := map[int32]kgo.Offset{}
	for p := range ends {
		logs[p] = &PartitionLog{}
		start[p] = kgo.NewOffset().At(0)
	}
	client := c.Client(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: start}), kgo.KeepControlRecords(),
		kgo.FetchIsolationLevel(kgo.ReadUncommitted()))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	for hasUnread(logs, ends) {
		fetches := client.PollFetches(ctx)
		require.NoError(t, fetches.Err(), "read the log")
		fetches.EachRecord(func(r *kgo.Record) {
			require.NoError(t, logs[r.Partition].add(r), "partition %d of the log", r.Partition)
		})
	}
	return logs
}

func hasUnread(logs map[int32]*PartitionLog, ends map[int32]int64) bool {
	for p, end := range ends {
		if logs[p].end < end {
			return true
		}
	}
	return false
}

func (l *PartitionLog) add(r *kgo.Record) error {
	if r.Offset < l.end {
		return fmt.Errorf("offset %d after %d", r.Offset, l.end-1)
	}
	l.end = r.Offset + 1
	if r.Attrs.IsControl() {
		return l.addMarker(r)
	}
	s, err := StampOf(r.Value)
	if err != nil {
		return fmt.Errorf("offset %d: %w", r.Offset, err)
	}
	e := LogRecord{Entry: Entry{r.Offset, s}, ProducerID: r.ProducerID, Outcome: Plain, epoch: r.ProducerEpoch}
	if r.Attrs.IsTransactional() {
		e.Outcome = Open
		if l.open == nil {
			l.open = map[int64][]int{}
		}
		l.open[r.ProducerID] = append(l.open[r.ProducerID], len(l.Records))
	}
	l.Records = append(l.Records, e)
	return nil
}

func (l *PartitionLog) addMarker(r *kgo.Record) error {
	var key kmsg.ControlRecordKey
	if err := key.ReadFrom(r.Key); err != nil {
		return fmt.Errorf("offset %d: control record: %w", r.Offset, err)
	}
	outcome := Aborted
	switch key.Type {
	case kmsg.ControlRecordKeyTypeAbort:
	case kmsg.ControlRecordKeyTypeCommit:
		outcome = Committed
	default:
		return fmt.Errorf("offset %d: control record of type %v", r.Offset, key.Type)
	}
	for _, i := range l.open[r.ProducerID] {
		l.Records[i].Outcome = outcome
		l.Records[i].markerOffset = r.Offset
		l.Records[i].markerEpoch = r.ProducerEpoch
	}
	delete(l.open, r.ProducerID)
	l.Markers++
	return nil
}
