package kafkatest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
)

// Timeout is how long helpers wait for a response or condition before failing the
// test. It leaves a wide margin for busy machines.
const Timeout = time.Minute

// AnyLeader makes [Cluster.WaitLeader] accept any broker.
const AnyLeader int32 = -1

// A long wait asks less often, because a condition may send requests or start a process.
const minPollInterval, maxPollInterval = 20 * time.Millisecond, 200 * time.Millisecond

// Wait polls condition until it reports true. On timeout it fails the test with
// the description and the last state that condition returned.
func Wait(t testing.TB, description string, condition func(context.Context) (state string, ok bool)) {
	t.Helper()
	WaitWithTimeout(t, Timeout, description, condition)
}

// WaitWithTimeout is like [Wait] with a custom timeout.
func WaitWithTimeout(t testing.TB, timeout time.Duration, description string, condition func(context.Context) (state string, ok bool)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	for began := time.Now(); ; {
		state, ok := condition(ctx)
		if ok {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("waited %v for %s: %s", timeout, description, state)
		case <-time.After(min(max(minPollInterval, time.Since(began)/20), maxPollInterval)):
		}
	}
}

// WaitLSO waits until a partition's LSO equals want. It fails immediately if the
// LSO exceeds want.
func (c *Cluster) WaitLSO(t testing.TB, topic string, partition int32, want int64) {
	t.Helper()
	c.waitOffset(t, "last stable offset", topic, partition, want, c.LSO)
}

// WaitHW is like [Cluster.WaitLSO] for the high watermark.
func (c *Cluster) WaitHW(t testing.TB, topic string, partition int32, want int64) {
	t.Helper()
	c.waitOffset(t, "high watermark", topic, partition, want, c.HW)
}

func (c *Cluster) waitOffset(t testing.TB, name, topic string, partition int32, want int64,
	lookup func(context.Context, string, int32) (int64, error),
) {
	t.Helper()
	description := fmt.Sprintf("%s %d of %s/%d", name, want, topic, partition)
	Wait(t, description, func(ctx context.Context) (string, bool) {
		got, err := lookup(ctx, topic, partition)
		if err != nil {
			return err.Error(), false
		}
		if got > want {
			t.Fatalf("waiting for %s: already at %d", description, got)
		}
		return fmt.Sprintf("got %d", got), got == want
	})
}

// LSO returns a partition's last stable offset from its leader.
func (c *Cluster) LSO(ctx context.Context, topic string, partition int32) (int64, error) {
	return partitionOffset(topic, partition)(c.admin.ListCommittedOffsets(ctx, topic))
}

// HW returns a partition's high watermark from its leader.
func (c *Cluster) HW(ctx context.Context, topic string, partition int32) (int64, error) {
	return partitionOffset(topic, partition)(c.admin.ListEndOffsets(ctx, topic))
}

func partitionOffset(topic string, partition int32) func(kadm.ListedOffsets, error) (int64, error) {
	return func(listed kadm.ListedOffsets, err error) (int64, error) {
		if err != nil {
			return 0, err
		}
		o, ok := listed.Lookup(topic, partition)
		if !ok {
			return 0, fmt.Errorf("%s/%d is missing from the ListOffsets response", topic, partition)
		}
		return o.Offset, o.Err
	}
}

// txnExpiryTimeout is how long abandoned transactions may take to expire after a
// broker restart.
const txnExpiryTimeout = 4 * time.Minute

// WaitEndOffsets waits until the LSO equals the high watermark in every partition, and
// returns these end offsets. All producers must have stopped.
func (c *Cluster) WaitEndOffsets(t testing.TB, topic string, partitions int32) map[int32]int64 {
	t.Helper()
	ends := map[int32]int64{}
	for p := range partitions {
		WaitWithTimeout(t, txnExpiryTimeout, fmt.Sprintf("the end of all transactions in %s/%d", topic, p), func(ctx context.Context) (string, bool) {
			lso, err := c.LSO(ctx, topic, p)
			if err != nil {
				return err.Error(), false
			}
			ends[p], err = c.HW(ctx, topic, p)
			if err == nil && lso >= ends[p] {
				return "", true
			}
			return fmt.Sprintf("last stable offset %d, high watermark %d, %v; %s", lso, ends[p], err, c.openProducers(ctx, topic, p)), false
		})
	}
	return ends
}

// openProducers describes the open transactions that hold back a partition's LSO.
func (c *Cluster) openProducers(ctx context.Context, topic string, partition int32) string {
	var s kadm.TopicsSet
	s.Add(topic, partition)
	described, err := c.admin.DescribeProducers(ctx, s)
	if err != nil {
		return err.Error()
	}
	var open []string
	described.EachProducer(func(p kadm.DescribedProducer) {
		if p.CurrentTxnStartOffset >= 0 {
			open = append(open, fmt.Sprintf("producer %d epoch %d open since offset %d", p.ProducerID, p.ProducerEpoch, p.CurrentTxnStartOffset))
		}
	})
	return strings.Join(open, ", ")
}

// WaitLeader waits until broker want leads a partition, or any if want is
// [AnyLeader], and returns the leader.
func (c *Cluster) WaitLeader(t testing.TB, topic string, partition, want int32) int32 {
	t.Helper()
	var leader int32
	Wait(t, fmt.Sprintf("leader %d of %s/%d", want, topic, partition), func(ctx context.Context) (string, bool) {
		p, err := c.fetchMetadata(ctx, topic, partition)
		if err != nil {
			return err.Error(), false
		}
		leader = p.Leader
		return fmt.Sprintf("got %d", leader), leader >= 0 && (want == AnyLeader || leader == want)
	})
	return leader
}

// WaitISR waits until a partition's ISR equals want, in any order.
func (c *Cluster) WaitISR(t testing.TB, topic string, partition int32, want ...int32) {
	t.Helper()
	want = slices.Sorted(slices.Values(want))
	Wait(t, fmt.Sprintf("in-sync replicas %v of %s/%d", want, topic, partition), func(ctx context.Context) (string, bool) {
		p, err := c.fetchMetadata(ctx, topic, partition)
		if err != nil {
			return err.Error(), false
		}
		isr := slices.Sorted(slices.Values(p.ISR))
		return fmt.Sprintf("got %v", isr), slices.Equal(isr, want)
	})
}

// WaitDeleted waits until a topic is missing from metadata. The controller responds to
// DeleteTopics before the brokers have applied the deletion.
func (c *Cluster) WaitDeleted(t testing.TB, topic string) {
	t.Helper()
	Wait(t, "deletion of "+topic, func(ctx context.Context) (string, bool) {
		topics, err := c.admin.ListTopics(ctx, topic)
		return fmt.Sprint(topics, err), errors.Is(topics[topic].Err, kerr.UnknownTopicOrPartition)
	})
}

// Partition returns a partition's current metadata.
func (c *Cluster) Partition(t testing.TB, topic string, partition int32) kmsg.MetadataResponseTopicPartition {
	t.Helper()
	return c.waitMetadata(t, topic, partition).MetadataResponseTopicPartition
}

// TopicID returns a topic's ID.
func (c *Cluster) TopicID(t testing.TB, topic string) [16]byte {
	t.Helper()
	return c.waitMetadata(t, topic, 0).topicID
}

// waitMetadata retries until the partition appears in metadata, because brokers
// learn of a new topic at different times.
func (c *Cluster) waitMetadata(t testing.TB, topic string, partition int32) (p partitionMetadata) {
	t.Helper()
	retry(t, fmt.Sprintf("metadata of %s/%d", topic, partition), func(ctx context.Context) (err error) {
		p, err = c.fetchMetadata(ctx, topic, partition)
		return err
	})
	return p
}

type partitionMetadata struct {
	kmsg.MetadataResponseTopicPartition
	topicID [16]byte
}

// fetchMetadata sends a Metadata request, bypassing the client's possibly stale
// cache.
func (c *Cluster) fetchMetadata(ctx context.Context, topic string, partition int32) (partitionMetadata, error) {
	req := kmsg.NewPtrMetadataRequest()
	reqTopic := kmsg.NewMetadataRequestTopic()
	reqTopic.Topic = kmsg.StringPtr(topic)
	req.Topics = append(req.Topics, reqTopic)
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return partitionMetadata{}, err
	}
	for _, rt := range resp.Topics {
		if err := kerr.ErrorForCode(rt.ErrorCode); err != nil {
			return partitionMetadata{}, err
		}
		for _, p := range rt.Partitions {
			if p.Partition == partition {
				return partitionMetadata{p, rt.TopicID}, kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return partitionMetadata{}, kerr.UnknownTopicOrPartition
}

// retryTimeout limits the retries of one request. After a crash or pause, a
// coordinator can take over a minute to complete pending transactions.
const retryTimeout = 3 * Timeout

// retry calls request, which must be idempotent, until it succeeds. A
// non-retriable error fails the test.
func retry(t testing.TB, description string, request func(context.Context) error) {
	t.Helper()
	WaitWithTimeout(t, retryTimeout, description, func(ctx context.Context) (string, bool) {
		err := request(ctx)
		if err != nil && !isRetriable(err) {
			t.Fatalf("%s: %v", description, err)
		}
		return fmt.Sprint(err), err == nil
	})
}

// isRetriable reports whether err is transient, as during a leader election,
// coordinator load, marker write or broker restart.
func isRetriable(err error) bool {
	if isTransport(err) || kgo.IsRetryableBrokerErr(err) || broker.IsUnknownBroker(err) {
		return true // kgo reports "unknown broker" while a broker is missing from metadata
	}
	var broker *kerr.Error
	// kerr does not mark CONCURRENT_TRANSACTIONS as retriable, because kgo retries
	// it separately.
	return errors.As(err, &broker) && (broker.Retriable || broker.Code == kerr.ConcurrentTransactions.Code)
}

// isTransport reports whether err is a connection failure. The broker may or may
// not have processed the request.
func isTransport(err error) bool {
	var netErr net.Error
	return errors.Is(err, io.EOF) || errors.As(err, &netErr) && !errors.Is(err, context.DeadlineExceeded)
}

// neverSent reports whether err is a dial failure, so the request cannot have
// reached the broker.
func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// RaiseParallelism raises the default of -test.parallel for a package whose tests
// mostly wait. Call it from TestMain, before the flags are parsed.
func RaiseParallelism() {
	if err := flag.Set("test.parallel", strconv.Itoa(max(6, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}
}
