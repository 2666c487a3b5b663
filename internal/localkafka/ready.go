package localkafka

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// waitReady waits until the node's metadata lists every broker in want. It fails
// early if the process exits.
func (n *Node) waitReady(ctx context.Context, want []*Node) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(n.Addr()),
		kgo.RequestRetries(0),
		kgo.DialTimeout(5*time.Second),
	)
	if err != nil {
		return fmt.Errorf("localkafka: %w", err)
	}
	defer client.Close()
	exited := n.current().done()
	for {
		reason := n.checkReady(ctx, client, want)
		if reason == nil {
			return nil
		}
		select {
		case <-exited:
			return fmt.Errorf("localkafka: node %d exited during startup; its log ends with:\n%s", n.ID(), n.LogTail(20))
		case <-ctx.Done():
			return fmt.Errorf("localkafka: node %d is not ready: %w (%w); its log ends with:\n%s", n.ID(), ctx.Err(), reason, n.LogTail(20))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// checkReady sends one Metadata request to the node and checks that it lists
// every broker in want. Metadata omits fenced brokers.
func (n *Node) checkReady(ctx context.Context, client *kgo.Client, want []*Node) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // brokers only
	resp, err := client.SeedBrokers()[0].Request(ctx, req)
	if err != nil {
		return err
	}
	live := map[int32]bool{}
	for _, b := range resp.(*kmsg.MetadataResponse).Brokers {
		live[b.NodeID] = true
	}
	for _, w := range want {
		if !live[w.ID()] {
			return fmt.Errorf("broker %d is not registered yet", w.ID())
		}
	}
	return nil
}
