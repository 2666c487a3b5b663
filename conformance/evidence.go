package conformance

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Answer is a recorded Fetch response, with the context that [Report.Replay]
// needs to check it again. [harness.Answer] describes the fields.
type Answer = harness.Answer

// OpenTransaction identifies an open transaction by its ProducerID and its FirstOffset in a partition.
type OpenTransaction = harness.OpenTransaction

// ListedEnds holds the latest offsets that ListOffsets returned: Uncommitted and Committed.
type ListedEnds = harness.ListedEnds

// PartitionLog is the content of a partition, read at read_uncommitted when its
// scenario ended. [harness.PartitionLog] describes the fields.
type PartitionLog = harness.PartitionLog

func findLog(r *Result, p model.Partition) *PartitionLog {
	i := slices.IndexFunc(r.Logs, func(l PartitionLog) bool { return l.Topic == p.Topic && l.Partition == p.Index })
	if i < 0 {
		return nil
	}
	return &r.Logs[i]
}

// maxDecompressedBytes limits the decompressed size of a saved response or log.
const maxDecompressedBytes = 128 << 20

func decompress(compressed []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(io.LimitReader(r, maxDecompressedBytes+1))
	if len(raw) > maxDecompressedBytes {
		return nil, fmt.Errorf("larger than %d MiB", maxDecompressedBytes>>20)
	}
	return raw, err
}

// decodeResponse decodes partition p of the saved response for invariant checks.
func decodeResponse(a *Answer, p model.Partition) (*model.FetchObservation, error) {
	body, err := decompress(a.Body)
	if err != nil {
		return nil, err
	}
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = a.Version
	if err := resp.ReadFrom(body); err != nil {
		return nil, err
	}
	rp := model.FindPartition(resp, p.Index)
	if rp == nil {
		return nil, errPartitionNotFound
	}
	v := model.NewFetchObservation(p, rp)
	v.Isolation = a.Isolation
	v.FetchOffset = a.FetchOffset
	v.Version = a.Version
	v.Conn = a.Conn
	v.Broker = a.Broker
	v.LeaderEpoch = a.LeaderEpoch
	v.Sent = a.Sent
	v.Received = a.Received
	v.Quiescent = a.Quiet
	v.EarlierHighWatermark = a.EarlierHighWatermark
	v.Body = body
	for _, o := range a.Open {
		v.OpenTxns = append(v.OpenTxns, model.OpenTxn{ProducerID: o.ProducerID, First: o.FirstOffset})
	}
	return v, nil
}

// decodeLog decodes the saved log for invariant checks.
func decodeLog(l *PartitionLog) (*model.Log, error) {
	saved := l.Batches
	if l.Visible != nil {
		saved = l.Visible
	}
	raw, err := decompress(saved)
	if err != nil {
		return nil, err
	}
	batches, _, parseErr := model.Parse(raw)
	if parseErr != nil {
		return nil, parseErr
	}
	p := model.Partition{Topic: l.Topic, Index: l.Partition}
	if l.Visible != nil {
		return model.NewProducedLog(p, l.End, convertAll(batches, func(b model.Batch) model.ProducedBatch { return model.ProducedBatch{Batch: b} })), nil
	}
	out := model.NewLog(p, l.Start, l.End, batches)
	out.Complete = l.Whole
	return out, nil
}
