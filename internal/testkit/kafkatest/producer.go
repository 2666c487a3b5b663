package kafkatest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// ProducerConfig configures a [Producer]. The zero value is neither idempotent
// nor transactional.
type ProducerConfig struct {
	// TransactionalID makes the producer transactional; see [Name].
	TransactionalID string

	// Idempotent requests a producer ID even if TransactionalID is empty.
	Idempotent bool

	// Timeout is the transaction timeout. The default is 1 minute.
	Timeout time.Duration

	// TransactionVersion selects the KIP-890 protocol. Version 1 uses
	// AddPartitionsToTxn and EndTxn v4. Version 2 uses Produce v12 and EndTxn v5,
	// and bumps the epoch after each transaction. The default is the cluster's
	// transaction.version.
	TransactionVersion int16
}

// Producer is a synchronous producer that sends one request per batch. It does
// not merge batches or work in the background. A transaction begins with its
// first batch and stays open until it is committed or aborted.
type Producer struct {
	cluster *Cluster
	config  ProducerConfig
	client  *kgo.Client

	id       int64
	epoch    int16
	sequence map[topicPartition]int32
	added    map[topicPartition]bool // partitions in the open transaction
}

type topicPartition struct {
	topic     string
	partition int32
}

// Producer creates a producer. A transactional producer fences earlier producers
// with the same transactional ID and aborts their open transaction.
func (c *Cluster) Producer(t testing.TB, config ProducerConfig) *Producer {
	t.Helper()
	if config.Timeout == 0 {
		config.Timeout = time.Minute
	}
	if config.TransactionVersion == 0 {
		config.TransactionVersion = c.TransactionVersion(t)
	}
	p := c.newProducer(config)
	p.client = c.ownClient(t, kgo.MaxVersions(producerVersions(config.TransactionVersion)))
	if config.Idempotent || config.TransactionalID != "" {
		p.id, p.epoch = p.init(t)
	}
	return p
}

// Produce writes a non-idempotent batch and returns its base offset.
func (c *Cluster) Produce(t testing.TB, topic string, partition int32, b Batch) int64 {
	t.Helper()
	return c.newProducer(ProducerConfig{}).Produce(t, topic, partition, b)
}

// ProduceAs is like Produce for the first batch of an idempotent producer with the given ID.
func (c *Cluster) ProduceAs(t testing.TB, producerID int64, topic string, partition int32, b Batch) int64 {
	t.Helper()
	p := c.newProducer(ProducerConfig{})
	p.id = producerID
	p.epoch = 0
	return p.Produce(t, topic, partition, b)
}

// newProducer returns a producer that has no producer ID and uses c.client.
func (c *Cluster) newProducer(config ProducerConfig) *Producer {
	return &Producer{
		cluster:  c,
		config:   config,
		client:   c.client,
		id:       -1,
		epoch:    -1,
		sequence: map[topicPartition]int32{},
		added:    map[topicPartition]bool{},
	}
}

// producerVersions returns the maximum request versions for a transaction
// version.
func producerVersions(transactionVersion int16) *kversion.Versions {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.AddPartitionsToTxn), 3) // later versions are broker-only
	versions.SetMaxKeyVersion(int16(kmsg.Produce), 12)           // later versions need a topic ID
	if transactionVersion < 2 {
		versions.SetMaxKeyVersion(int16(kmsg.Produce), 11)
		versions.SetMaxKeyVersion(int16(kmsg.EndTxn), 4)
	}
	return versions
}

// Fence sends InitProducerId for transactionalID, which fences the current
// producer and aborts its open transaction. The abort marker may still be in
// flight when Fence returns; use [Cluster.WaitLSO] to wait for it.
func (c *Cluster) Fence(t testing.TB, transactionalID string) (producerID int64, epoch int16) {
	t.Helper()
	p := c.Producer(t, ProducerConfig{TransactionalID: transactionalID})
	return p.id, p.epoch
}

// ID returns the producer ID, or -1 for a non-idempotent producer.
func (p *Producer) ID() int64 { return p.id }

// Epoch returns the producer epoch of the next batch, or -1 for a non-idempotent
// producer.
func (p *Producer) Epoch() int16 { return p.epoch }

// Produce writes a batch with acks=all and returns its base offset. A
// transactional producer begins a transaction if none is open.
func (p *Producer) Produce(t testing.TB, topic string, partition int32, b Batch) int64 {
	t.Helper()
	tp := topicPartition{topic, partition}
	if p.transactional() && p.config.TransactionVersion < 2 && !p.added[tp] {
		p.Add(t, topic, partition)
	}
	var base int64
	retry(t, "produce", func(ctx context.Context) (err error) {
		base, err = p.TryProduce(ctx, topic, partition, b)
		if isTransport(err) && !neverSent(err) && p.id < 0 {
			t.Fatalf("cannot safely retry a non-idempotent produce: %v", err)
		}
		return err
	})
	return base
}

// TryProduce is like [Producer.Produce] but makes one attempt and returns the
// error. It does not send AddPartitionsToTxn.
func (p *Producer) TryProduce(ctx context.Context, topic string, partition int32, b Batch) (base int64, err error) {
	tp := topicPartition{topic, partition}
	producer := producerFields{id: p.id, epoch: p.epoch, sequence: -1, transactional: p.transactional()}
	if p.id >= 0 {
		producer.sequence = p.sequence[tp]
	}
	raw, err := b.encode(producer)
	if err != nil {
		return 0, err
	}
	base, err = p.send(ctx, tp, raw)
	if err != nil {
		return 0, err
	}
	p.added[tp] = true
	p.sequence[tp] += int32(len(b.Records))
	return base, nil
}

func (p *Producer) send(ctx context.Context, tp topicPartition, raw []byte) (base int64, err error) {
	metadata, err := p.cluster.fetchMetadata(ctx, tp.topic, tp.partition)
	if err != nil {
		return 0, err
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.TimeoutMillis = int32(p.produceTimeout().Milliseconds())
	if p.transactional() {
		req.TransactionID = &p.config.TransactionalID
	}
	reqPartition := kmsg.NewProduceRequestTopicPartition()
	reqPartition.Partition = tp.partition
	reqPartition.Records = raw
	reqTopic := kmsg.NewProduceRequestTopic()
	reqTopic.Topic = tp.topic
	reqTopic.Partitions = append(reqTopic.Partitions, reqPartition)
	req.Topics = append(req.Topics, reqTopic)
	resp, err := p.client.Broker(int(metadata.Leader)).Request(ctx, req)
	if err != nil {
		return 0, err
	}
	for _, rt := range resp.(*kmsg.ProduceResponse).Topics {
		for _, rp := range rt.Partitions {
			return rp.BaseOffset, kerr.ErrorForCode(rp.ErrorCode)
		}
	}
	return 0, kerr.UnknownTopicOrPartition
}

// produceTimeout returns how long the leader may wait for replication before it
// returns REQUEST_TIMED_OUT. An idempotent producer can retry safely, so it
// gives up sooner on a leader that has lost its followers.
func (p *Producer) produceTimeout() time.Duration {
	if p.id >= 0 {
		return Timeout / 6
	}
	return Timeout
}

// Add adds a partition to the transaction. The partition receives a marker even
// if no records are written to it.
func (p *Producer) Add(t testing.TB, topic string, partition int32) {
	t.Helper()
	retry(t, "add partition to transaction", func(ctx context.Context) error { return p.TryAdd(ctx, topic, partition) })
}

// TryAdd is like [Producer.Add] but makes one attempt and returns the error.
func (p *Producer) TryAdd(ctx context.Context, topic string, partition int32) error {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.TransactionalID = p.config.TransactionalID
	req.ProducerID = p.id
	req.ProducerEpoch = p.epoch
	reqTopic := kmsg.NewAddPartitionsToTxnRequestTopic()
	reqTopic.Topic = topic
	reqTopic.Partitions = []int32{partition}
	req.Topics = append(req.Topics, reqTopic)
	resp, err := req.RequestWith(ctx, p.client)
	if err != nil {
		return err
	}
	code := resp.ErrorCode
	for _, rt := range resp.Topics {
		for _, rp := range rt.Partitions {
			code = rp.ErrorCode
		}
	}
	if code == 0 {
		p.added[topicPartition{topic, partition}] = true
	}
	return kerr.ErrorForCode(code)
}

// Commit commits the open transaction. The markers may still be in flight when
// it returns; use [Cluster.WaitLSO] to wait for them.
func (p *Producer) Commit(t testing.TB) { t.Helper(); p.end(t, true) }

// Abort aborts the open transaction. Like [Producer.Commit], it does not wait
// for the markers.
func (p *Producer) Abort(t testing.TB) { t.Helper(); p.end(t, false) }

func (p *Producer) end(t testing.TB, commit bool) {
	t.Helper()
	require.True(t, p.transactional(), "Commit and Abort require a transactional producer")
	retry(t, "end transaction", func(ctx context.Context) error { return p.TryEnd(ctx, commit) })
}

// TryEnd sends one EndTxn request and returns its error.
func (p *Producer) TryEnd(ctx context.Context, commit bool) error {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID = p.config.TransactionalID
	req.ProducerID = p.id
	req.ProducerEpoch = p.epoch
	req.Commit = commit
	resp, err := req.RequestWith(ctx, p.client)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return err
	}
	clear(p.added)
	if resp.Version >= 5 && resp.ProducerID >= 0 { // a new epoch starts at sequence 0
		p.id = resp.ProducerID
		p.epoch = resp.ProducerEpoch
		clear(p.sequence)
	}
	return nil
}

func (p *Producer) transactional() bool { return p.config.TransactionalID != "" }

func (p *Producer) init(t testing.TB) (id int64, epoch int16) {
	t.Helper()
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionTimeoutMillis = int32(p.config.Timeout.Milliseconds())
	if p.transactional() {
		req.TransactionalID = &p.config.TransactionalID
	}
	retry(t, "init producer ID", func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, p.client)
		if err != nil {
			return err
		}
		id = resp.ProducerID
		epoch = resp.ProducerEpoch
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	return id, epoch
}

// TransactionVersion returns the finalized level of the transaction.version
// feature, or 1 if the cluster lacks it.
func (c *Cluster) TransactionVersion(t testing.TB) int16 {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.client)
	require.NoError(t, err)
	for _, f := range resp.FinalizedFeatures {
		if f.Name == "transaction.version" {
			return max(f.MaxVersionLevel, 1)
		}
	}
	return 1
}
