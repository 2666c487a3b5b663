package conformance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// consumerBug is a bug injected into fakeConsumer. The zero value means no bug.
type consumerBug string

const (
	leaksAborted     consumerBug = "returns aborted records"
	losesRecord      consumerBug = "loses a committed record"
	stopsAtMarker    consumerBug = "stops at a marker"
	duplicatesRecord consumerBug = "returns a record twice"
	rewindsAtEnd     consumerBug = "rewinds at the LSO"
	altersValue      consumerBug = "alters a value"
	failsAtMarker    consumerBug = "crashes at a marker"
	panicsAtMarker   consumerBug = "panics at a marker"
	wrongEndOffset   consumerBug = "reports the high watermark as its end offset"
	falseAnomalies   consumerBug = "reports false anomalies"
	failsToOpen      consumerBug = "cannot be opened"
)

// fakeConsumer is a Client that applies the Java consumer's filter to raw Fetch
// responses, with an optional bug.
type fakeConsumer struct {
	opts []kgo.Opt
	bug  consumerBug
}

func (f *fakeConsumer) Name() string { return "fake" }

func (f *fakeConsumer) Open(ctx context.Context, from Assignment) (Session, error) {
	if f.bug == failsToOpen {
		return nil, errors.New("no such client")
	}
	opts := slices.Clone(f.opts)
	if from.Dial != nil {
		opts = append(opts, kgo.Dialer(from.Dial))
	}
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, err
	}
	s := &fakeSession{
		bug: f.bug, client: client, from: from, ctx: ctx,
		state: State{Position: from.Offset, End: -1, Lag: -1}, deliveredPIDs: map[int64]bool{},
	}
	if err := s.findLeader(ctx); err != nil {
		client.Close()
		return nil, err
	}
	return s, nil
}

func (f *fakeConsumer) Replay(from Assignment, resp *kmsg.FetchResponseTopicPartition) ([]Delivered, error) {
	s := &fakeSession{bug: f.bug, from: from, deliveredPIDs: map[int64]bool{}}
	return s.process(resp)
}

type fakeSession struct {
	ctx     context.Context //nolint:containedctx // a Fetch outlives the call that began it
	bug     consumerBug
	client  *kgo.Client
	from    Assignment
	leader  int32
	topicID [16]byte

	state         State
	stopped       bool
	delivered     int
	deliveredPIDs map[int64]bool // producer IDs with records delivered since their last marker
}

func (s *fakeSession) findLeader(ctx context.Context) error {
	req := kmsg.NewPtrMetadataRequest()
	topic := kmsg.NewMetadataRequestTopic()
	topic.Topic = &s.from.Topic
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, s.client)
	if err != nil {
		return err
	}
	s.topicID = resp.Topics[0].TopicID
	for _, p := range resp.Topics[0].Partitions {
		if p.Partition == s.from.Partition {
			s.leader = p.Leader
		}
	}
	return nil
}

func (s *fakeSession) Next(ctx context.Context) ([]Delivered, error) {
	for ctx.Err() == nil {
		if s.stopped {
			<-ctx.Done()
			break
		}
		resp, err := s.client.Broker(int(s.leader)).Request(s.ctx, s.request())
		if err != nil {
			return nil, err
		}
		topics := resp.(*kmsg.FetchResponse).Topics
		if len(topics) == 0 {
			continue
		}
		got, err := s.process(&topics[0].Partitions[0])
		if len(got) > 0 || err != nil {
			return got, err
		}
	}
	return nil, nil
}

func (s *fakeSession) request() *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = 20
	req.MinBytes = 1
	req.MaxBytes = 50 << 20
	req.SessionEpoch = -1
	if s.from.Committed {
		req.IsolationLevel = model.ReadCommitted
	}
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition = s.from.Partition
	partition.FetchOffset = s.state.Position
	partition.PartitionMaxBytes = 1 << 20
	partition.CurrentLeaderEpoch = -1
	partition.LogStartOffset = -1
	topic := kmsg.NewFetchRequestTopic()
	topic.Topic = s.from.Topic
	topic.TopicID = s.topicID
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	return req
}

// process filters one response and applies the bug to the resulting records.
func (s *fakeSession) process(resp *kmsg.FetchResponseTopicPartition) ([]Delivered, error) {
	v := model.NewFetchObservation(model.Partition{Topic: s.from.Topic, Index: s.from.Partition}, resp)
	switch {
	case v.ErrorCode != 0:
		return nil, errors.New(wire.ErrorName(v.ErrorCode))
	case v.ParseErr != nil:
		return nil, v.ParseErr
	}
	if !s.from.Committed || s.bug == leaksAborted {
		v.AbortedTxns = nil
	}
	v.FetchOffset = s.state.Position
	offsets, err := model.DeliveredOffsets(v.AbortedTxns, v.Batches, v.FetchOffset)
	if err != nil {
		return nil, err
	}
	got, err := harness.RecordsAt(v.Batches, offsets)
	if err != nil {
		return nil, err
	}
	s.updateState(v)
	s.detectAnomalies(v, offsets)
	return s.applyBug(v, got)
}

func (s *fakeSession) updateState(v *model.FetchObservation) {
	s.state.Position = v.End()
	s.state.End = v.LastStableOffset
	if !s.from.Committed || s.bug == wrongEndOffset {
		s.state.End = v.HighWatermark
	}
	s.state.Lag = s.state.End - s.state.Position
}

// detectAnomalies records an anomaly if an abort marker follows delivered records of the
// same transaction.
func (s *fakeSession) detectAnomalies(v *model.FetchObservation, offsets []int64) {
	for i := range v.Batches {
		b := &v.Batches[i]
		switch {
		case b.Kind == model.AbortMarker && s.deliveredPIDs[b.ProducerID] && s.from.Committed && s.bug != leaksAborted,
			b.Kind == model.CommitMarker && s.bug == falseAnomalies:
			s.state.Anomalies = append(s.state.Anomalies, fmt.Sprintf("leaked %s@%d pid %d", v.Partition, b.Base, b.ProducerID))
		}
		if b.Control() {
			delete(s.deliveredPIDs, b.ProducerID)
		}
		for _, o := range offsets {
			if b.Transactional() && !b.Control() && b.Base <= o && o <= b.Last {
				s.deliveredPIDs[b.ProducerID] = true
			}
		}
	}
}

func (s *fakeSession) applyBug(v *model.FetchObservation, got []Delivered) ([]Delivered, error) {
	marker := int64(-1)
	for i := range v.Batches {
		if marker < 0 && v.Batches[i].Control() {
			marker = v.Batches[i].Base
		}
	}
	before := s.delivered
	s.delivered += len(got)
	switch {
	case s.bug == losesRecord && before == 0 && len(got) > 1:
		return got[1:], nil
	case s.bug == duplicatesRecord && before == 0 && len(got) > 0:
		return append([]Delivered{got[0]}, got...), nil
	case s.bug == rewindsAtEnd && v.End() == v.LastStableOffset:
		s.state.Position = s.from.Offset
	case s.bug == altersValue && len(got) > 0 && len(got[0].Value) > 0:
		got[0].Value = append([]byte("x"), got[0].Value[1:]...)
	case s.bug == failsAtMarker && marker >= 0:
		return nil, errors.New("no records in batch")
	case s.bug == panicsAtMarker && marker >= 0:
		panic("index out of range")
	case s.bug == stopsAtMarker && marker >= 0:
		s.stopped = true
		kept := got[:0]
		for _, d := range got {
			if d.Offset < marker {
				kept = append(kept, d)
			}
		}
		s.state.Position = marker
		return kept, nil
	}
	return got, nil
}

func (s *fakeSession) State() State { return s.state }

func (s *fakeSession) Close() { s.client.Close() }
