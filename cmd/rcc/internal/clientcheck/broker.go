package clientcheck

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/clientcase"
)

const (
	topic = "rcc-check"
	group = "rcc-check"

	// maxResponseBytes acts as the broker's fetch.max.bytes. Without it, a client with a large
	// fetch size would never get a truncated batch.
	maxResponseBytes = 1 << 20
	// maxLongPoll caps a Fetch's max wait, so that a client soon shows that it waits at the end.
	maxLongPoll = 100 * time.Millisecond
	// firstFetchByID is the first Fetch version with topic IDs instead of names.
	firstFetchByID = 13
)

// broker replays one recording on loopback. kfake handles the requests that do not read the log.
type broker struct {
	cluster   *kfake.Cluster
	recording *clientcase.Recording
	topicID   [16]byte

	mu       sync.Mutex
	activity activity
}

// startBroker starts a broker in which the group has committed the case's start offset.
func startBroker(ctx context.Context, c *clientcase.Case, recording *clientcase.Recording) (*broker, error) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(int32(len(recording.Partitions)), topic))
	if err != nil {
		return nil, fmt.Errorf("starting a broker: %w", err)
	}
	b := &broker{cluster: cluster, recording: recording, topicID: cluster.TopicInfo(topic).TopicID, activity: newActivity(recording)}
	if c.Start > 0 {
		if err := b.commit(ctx, c.Start); err != nil {
			cluster.Close()
			return nil, fmt.Errorf("committing the start offset: %w", err)
		}
	}
	cluster.Control(b.handle)
	return b, nil
}

func (b *broker) commit(ctx context.Context, offset int64) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(b.address()))
	if err != nil {
		return err
	}
	defer client.Close()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	return kadm.NewClient(client).CommitAllOffsets(ctx, group, offsets)
}

func (b *broker) address() string { return b.cluster.ListenAddrs()[0] }

func (b *broker) close() { b.cluster.Close() }

// observe returns a copy of the activity so far.
func (b *broker) observe() activity {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.activity.clone()
}

func (b *broker) record(change func(*activity)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.activity)
}

// release appends the second phase of the log.
func (b *broker) release() { b.record(func(a *activity) { a.release(time.Now()) }) }

// snapshot returns the current phase of a partition, or nil if there is no such partition.
func (b *broker) snapshot(isOurs bool, partition int32) *clientcase.Snapshot {
	if !isOurs || partition < 0 || int(partition) >= len(b.recording.Partitions) {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	phases := b.recording.Partitions[partition].Phases
	if b.activity.held {
		return &phases[0]
	}
	return &phases[len(phases)-1]
}

func (b *broker) handle(request kmsg.Request) (response kmsg.Response, err error, handled bool) {
	b.record(func(a *activity) { a.request(request, time.Now()) })
	switch req := request.(type) {
	case *kmsg.FetchRequest:
		response = b.fetch(req)
	case *kmsg.ListOffsetsRequest:
		response = b.listOffsets(req)
	case *kmsg.OffsetForLeaderEpochRequest:
		response = b.epochEnds(req)
	default:
		return nil, nil, false
	}
	b.cluster.KeepControl()
	return response, nil, true
}

// fetch responds without a fetch session, so each request names all its partitions.
func (b *broker) fetch(req *kmsg.FetchRequest) kmsg.Response {
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = req.Version
	room := int(min(req.MaxBytes, maxResponseBytes))
	empty := true
	for i := range req.Topics {
		t := &req.Topics[i]
		out := kmsg.FetchResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		for k := range t.Partitions {
			p := b.read(req, t, &t.Partitions[k], room, empty)
			room -= len(p.RecordBatches)
			empty = empty && len(p.RecordBatches) == 0
			out.Partitions = append(out.Partitions, p)
		}
		resp.Topics = append(resp.Topics, out)
	}
	if empty {
		return longPoll{resp, min(time.Duration(req.MaxWaitMillis)*time.Millisecond, maxLongPoll)}
	}
	return resp
}

// longPoll is a response that delays only its connection, because kfake encodes it on that
// connection's goroutine. kfake's SleepControl has a data race if a connection sleeps twice in
// quick succession, and leaks goroutines at Close.
type longPoll struct {
	kmsg.Response
	wait time.Duration
}

func (p longPoll) AppendTo(dst []byte) []byte {
	time.Sleep(p.wait)
	return p.Response.AppendTo(dst)
}

// read returns a partition's recorded response. Like Kafka, it cuts the batches at the size
// limit, unless that would cut the first one of the response.
func (b *broker) read(req *kmsg.FetchRequest, t *kmsg.FetchRequestTopic, want *kmsg.FetchRequestTopicPartition, room int, first bool) kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchResponseTopicPartition()
	p.Partition = want.Partition
	p.RecordBatches = []byte{}
	log := b.snapshot(t.Topic == topic || req.Version >= firstFetchByID && t.TopicID == b.topicID, want.Partition)
	if log == nil {
		p.ErrorCode = kerr.UnknownTopicOrPartition.Code
		return p
	}
	responses := log.Responses[min(uint8(req.IsolationLevel), 1)]
	atEnd := want.FetchOffset >= int64(len(responses)) && want.FetchOffset <= log.HighWatermark
	b.record(func(a *activity) { a.fetch(req, want, atEnd, time.Now()) })
	p.HighWatermark = log.HighWatermark
	p.LastStableOffset = log.LastStableOffset
	p.LogStartOffset = 0
	if atEnd {
		return p
	}
	if want.FetchOffset < 0 || want.FetchOffset > log.HighWatermark {
		p.ErrorCode = kerr.OffsetOutOfRange.Code
		return p
	}
	recorded := responses[want.FetchOffset]
	b.record(func(a *activity) { a.partitions[want.Partition].serve(recorded.Batches) })
	for _, base := range recorded.Batches {
		p.RecordBatches = append(p.RecordBatches, log.Batches[base]...)
	}
	limit := min(room, int(want.PartitionMaxBytes))
	if firstBatch := len(log.Batches[recorded.Batches[0]]); firstBatch > limit {
		limit = 0
		if first {
			limit = firstBatch
		}
	}
	p.RecordBatches = p.RecordBatches[:min(limit, len(p.RecordBatches))]
	sent := log.Limit(recorded, limit)
	if sent.Omits(recorded) {
		b.record(func(a *activity) { a.omit(want.FetchOffset, sent) })
	}
	if sent.Aborted != nil {
		p.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
	}
	for _, a := range sent.Aborted {
		p.AbortedTransactions = append(p.AbortedTransactions, kmsg.FetchResponseTopicPartitionAbortedTransaction{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
	}
	return p
}

// timestampLatest requests the end offset in ListOffsets.
const timestampLatest = -1

// listOffsets takes every other timestamp for the start of the log.
func (b *broker) listOffsets(req *kmsg.ListOffsetsRequest) *kmsg.ListOffsetsResponse {
	resp := kmsg.NewPtrListOffsetsResponse()
	resp.Version = req.Version
	for _, t := range req.Topics {
		out := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, want := range t.Partitions {
			p := kmsg.NewListOffsetsResponseTopicPartition()
			p.Partition = want.Partition
			p.LeaderEpoch = 0
			switch log := b.snapshot(t.Topic == topic, want.Partition); {
			case log == nil:
				p.ErrorCode = kerr.UnknownTopicOrPartition.Code
			case want.Timestamp != timestampLatest:
				p.Offset = 0
			case req.IsolationLevel == 0:
				p.Offset = log.HighWatermark
			default:
				p.Offset = log.LastStableOffset
			}
			p.OldStyleOffsets = []int64{p.Offset}
			out.Partitions = append(out.Partitions, p)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// epochEnds keeps kfake's empty log from looking like a truncation.
func (b *broker) epochEnds(req *kmsg.OffsetForLeaderEpochRequest) *kmsg.OffsetForLeaderEpochResponse {
	resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
	resp.Version = req.Version
	for _, t := range req.Topics {
		out := kmsg.OffsetForLeaderEpochResponseTopic{Topic: t.Topic}
		for _, want := range t.Partitions {
			p := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			p.Partition = want.Partition
			if log := b.snapshot(t.Topic == topic, want.Partition); log == nil {
				p.ErrorCode = kerr.UnknownTopicOrPartition.Code
			} else {
				p.LeaderEpoch = 0
				p.EndOffset = log.HighWatermark
			}
			out.Partitions = append(out.Partitions, p)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}
