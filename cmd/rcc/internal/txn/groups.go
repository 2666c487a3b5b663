package txn

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/pass"
)

const (
	commitFetchBytes   = 64 << 10
	maxCommitBytes     = 64 << 20 // to read for one partition
	maxCommitBatch     = 16 << 20
	commitRetryTimeout = 5 * time.Second
	// maxCommitKeyVersion is the last key version of an offset commit. Higher ones are other
	// kinds of record.
	maxCommitKeyVersion = 1
)

// loadGroups names the groups whose commits are in the open transactions of __consumer_offsets.
func (s *session) loadGroups(ctx context.Context, found []finding) {
	var readers []*commitReader
	for i := range found {
		if r := newCommitReader(&found[i]); len(r.open) > 0 {
			readers = append(readers, r)
		}
	}
	if len(readers) == 0 {
		return
	}
	leaders := leader.Client{Kgo: s.inspector.Client, RetryTimeout: commitRetryTimeout, MaxPartitionBytes: s.Config.MaxPartitionBytes}
	topic := leaders.Describe(ctx, leader.OffsetsTopic)[leader.OffsetsTopic]
	var cursors []*leader.Cursor
	for _, r := range readers {
		r.Partition = cmp.Or(topic.Partition(r.index), &leader.Partition{Err: cmp.Or(topic.Err, broker.ErrOmitted)})
		cursors = append(cursors, &r.Cursor)
	}
	leaders.Read(ctx, broker.ReadUncommitted, cursors)
	for _, r := range readers {
		for _, f := range r.open {
			slices.Sort(f.Groups)
			if r.Err != nil {
				f.GroupsIncomplete = cli.OneLine(r.Err.Error())
			}
		}
	}
}

// commitReader reads the commits of one partition's open transactions.
type commitReader struct {
	leader.Cursor
	index int32
	open  []*finding
	bytes int64
}

func newCommitReader(first *finding) *commitReader {
	r := &commitReader{index: first.Partition, Cursor: leader.Cursor{Next: first.LastStableOffset, End: first.HighWatermark, Size: commitFetchBytes}}
	r.Consume = r.consume
	add := func(f *finding) {
		if f.Topic == leader.OffsetsTopic && f.ProducerID >= 0 {
			r.open = append(r.open, f)
		}
	}
	add(first)
	for i := range first.Behind {
		add(&first.Behind[i])
	}
	return r
}

func (r *commitReader) consume(fetched *leader.Fetched) error {
	result := new(pass.Scanner).Scan(pass.Options{Offset: r.Next, ReadUncommitted: true}, fetched.RecordBatches, nil)
	err := result.Err
	for _, k := range result.Kept {
		for _, f := range r.open {
			if k.Batch.IsTransactional() && k.Batch.ProducerID() == f.ProducerID && k.Last >= f.StartOffset && k.First() < r.End {
				err = cmp.Or(err, f.addGroups(k))
			}
		}
	}
	r.Next = result.Next
	r.bytes += int64(len(fetched.RecordBatches))
	r.Grow()
	if err == nil && r.Next < r.End && r.bytes >= maxCommitBytes {
		return fmt.Errorf("stopped at offset %d, after %s", r.Next, cli.FormatBytes(r.bytes))
	}
	return err
}

func (f *finding) addGroups(k pass.Kept) error {
	decoder := pass.Decoder{MaxBatchBytes: maxCommitBatch}
	records, err := decoder.Append(nil, k)
	for _, record := range records {
		var key kmsg.OffsetCommitKey
		if key.ReadFrom(record.Key) != nil || key.Version < 0 || key.Version > maxCommitKeyVersion {
			err = cmp.Or(err, fmt.Errorf("the record at offset %d is not an offset commit", record.Offset))
		} else if !slices.Contains(f.Groups, key.Group) {
			f.Groups = append(f.Groups, key.Group)
		}
	}
	return err
}
