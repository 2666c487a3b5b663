package kafkatest

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// HangSettings returns the broker settings that [Cluster.Hang] requires. They
// disable partition verification with the coordinator (KIP-890).
func HangSettings() map[string]string {
	return map[string]string{"transaction.partition.verification.enable": "false"}
}

// Hang creates a hanging transaction by producing without AddPartitionsToTxn.
// The coordinator never times it out, so the LSO stays at base until
// [Cluster.WriteMarker] ends it. Hang requires real brokers with [HangSettings].
func (c *Cluster) Hang(t testing.TB, topic string, partition int32, b Batch) (producerID int64, epoch int16, base int64) {
	t.Helper()
	p := c.Producer(t, ProducerConfig{TransactionalID: Name(t), TransactionVersion: 1})
	retry(t, "produce without adding the partition", func(ctx context.Context) (err error) {
		base, err = p.TryProduce(ctx, topic, partition, b)
		return err
	})
	return p.id, p.epoch, base
}

// WriteMarker sends WriteTxnMarkers to the leader, as a coordinator would. It
// writes a marker even if no transaction is open.
func (c *Cluster) WriteMarker(t testing.TB, topic string, partition int32, producerID int64, epoch int16, commit bool) {
	t.Helper()
	reqTopic := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
	reqTopic.Topic = topic
	reqTopic.Partitions = []int32{partition}
	marker := kmsg.NewWriteTxnMarkersRequestMarker()
	marker.ProducerID = producerID
	marker.ProducerEpoch = epoch
	marker.Committed = commit
	marker.Topics = append(marker.Topics, reqTopic)
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Markers = append(req.Markers, marker)
	retry(t, "write marker", func(ctx context.Context) error {
		p, err := c.fetchMetadata(ctx, topic, partition)
		if err != nil {
			return err
		}
		resp, err := c.client.Broker(int(p.Leader)).Request(ctx, req)
		if err != nil {
			return err
		}
		return markerError(resp.(*kmsg.WriteTxnMarkersResponse))
	})
}

func markerError(resp *kmsg.WriteTxnMarkersResponse) error {
	for _, m := range resp.Markers {
		for _, rt := range m.Topics {
			for _, rp := range rt.Partitions {
				if err := kerr.ErrorForCode(rp.ErrorCode); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
