package demo

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

const (
	ordersTopic      = "orders"
	servedPartitions = 3
	// retentionBytes limits each partition. It must hold an hour of orders, also of their
	// dead letters and transformed copies, which are larger.
	retentionBytes = 4 << 20
	// retainedSegments is the number of segments in a full partition. kfake frees only whole ones.
	retainedSegments = 16
	// maxAutoTopics bounds the memory of the topics that are created at their first use.
	maxAutoTopics = 32
)

var servedTopics = []string{ordersTopic, "orders.dead", "enriched"}

// startBroker starts a broker on loopback, with the topics of the examples. Each partition
// keeps its last retention bytes, also in the topics that clients create.
func startBroker(ctx context.Context, port, retention int) (*kfake.Cluster, error) {
	// Kafka's tools fail on a null list in kfake's response. Without that API, they use Metadata. Likewise,
	// CreateTopics has no list of configs before version 5.
	versions := kversion.Tip()
	versions.SetMaxKeyVersion(kmsg.DescribeTopicPartitions.Int16(), -1)
	versions.SetMaxKeyVersion(kmsg.CreateTopics.Int16(), 4)
	fake, err := kfake.NewCluster(
		kfake.MaxVersions(versions),
		kfake.Ports(port),
		kfake.ListenFn(func(network, address string) (net.Listener, error) { return listen(ctx, network, address) }),
		kfake.DefaultNumPartitions(servedPartitions),
		kfake.BrokerConfigs(map[string]string{
			"log.retention.bytes":    strconv.Itoa(retention),
			"log.segment.bytes":      strconv.Itoa(retention / retainedSegments),
			"log.cleaner.backoff.ms": "1000", // kfake applies retention at this interval
		}),
	)
	if err != nil {
		return nil, &cli.HintError{Err: fmt.Errorf("starting in-process broker: %w", err), Hint: "choose another port with --port; --port 0 takes a free one"}
	}
	fake.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		limitByPartition(req.(*kmsg.FetchRequest))
		return nil, nil, false
	})
	creator := topicCreator{fake: fake}
	fake.ControlKey(kmsg.Metadata.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		creator.createRequested(req.(*kmsg.MetadataRequest))
		return nil, nil, false
	})
	for _, topic := range servedTopics {
		// kfake applies no retention unless some topic has a limit of its own.
		if err := fake.CreateTopic(topic, servedPartitions, map[string]string{"retention.bytes": strconv.Itoa(retention)}); err != nil {
			fake.Close()
			return nil, fmt.Errorf("create topic %s: %w", topic, err)
		}
	}
	return fake, nil
}

// topicCreator implements auto.create.topics.enable. kfake's own option has no limit, and accepts any name.
type topicCreator struct {
	fake    *kfake.Cluster
	created []string
}

func (c *topicCreator) createRequested(req *kmsg.MetadataRequest) {
	if !req.AllowAutoTopicCreation && req.Version >= 4 { // earlier versions lack the field, and always create
		return
	}
	c.created = slices.DeleteFunc(c.created, func(topic string) bool { return c.fake.TopicInfo(topic) == nil })
	for _, t := range req.Topics {
		if t.Topic == nil || !cli.IsTopicName(*t.Topic) || len(c.created) == maxAutoTopics {
			continue
		}
		if err := c.fake.CreateTopic(*t.Topic, servedPartitions, nil); err == nil { // otherwise it exists
			c.created = append(c.created, *t.Topic)
		}
	}
}

// limitByPartition applies the size limit of a response to each of its partitions instead.
// When a response reaches its limit, kfake omits the aborted transactions of the last
// partition, and clients deliver their records.
func limitByPartition(req *kmsg.FetchRequest) {
	for _, topic := range req.Topics {
		for i, p := range topic.Partitions {
			topic.Partitions[i].PartitionMaxBytes = min(p.PartitionMaxBytes, req.MaxBytes)
		}
	}
	req.MaxBytes = math.MaxInt32
}
