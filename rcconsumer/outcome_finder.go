package rcconsumer

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// This file makes the requests that can spare or end a hold; see partition.Search.

const (
	// maxOutcomeLookups bounds a consumer's connections and memory. One restart can leave many transactions unmarked.
	maxOutcomeLookups = 8
	// lookupInterval is the time between two attempts for a held partition.
	lookupInterval = time.Minute
)

// findOutcome reads the coordinator's history while a partition needs the outcome. It repeats only an attempt that has
// failed: a history without a proof never gets one.
func (c *Consumer) findOutcome(ctx context.Context, p *partition.State, s *partition.Search) {
	for attempt := 1; ctx.Err() == nil && p.Needs(s); attempt++ {
		result, err := c.lookUpOutcome(ctx, p.Key(), s)
		delay := backoff.Exponential(attempt, 250*time.Millisecond, 4*time.Second)
		switch {
		case ctx.Err() != nil:
		case err == nil && result.Doubt == "":
			p.EndSearch(s, result.Committed)
			return
		case err == nil:
			p.FailSearch(s, errors.New(string(result.Doubt)))
			return
		case !mayPassSoon(err) || time.Since(s.Since)+delay >= partition.SearchPatience:
			p.FailSearch(s, err)
			delay = lookupInterval
		}
		contexts.Sleep(ctx, delay)
	}
}

// mayPassSoon is true for the errors of a restart, which has often just caused the missing marker.
func mayPassSoon(err error) bool {
	return broker.IsRetriable(err) && !errors.Is(err, kerr.UnknownTopicOrPartition) && !errors.Is(err, broker.ErrOmitted)
}

func (c *Consumer) lookUpOutcome(ctx context.Context, k partition.Key, s *partition.Search) (txns.Result, error) {
	select {
	case c.outcomeLookups <- struct{}{}:
		defer func() { <-c.outcomeLookups }()
	case <-ctx.Done():
		return txns.Result{}, ctx.Err()
	}

	// The consumer's connection for Fetch requests can be busy with a long poll.
	clients := make(map[int32]*kgo.Client)
	defer func() {
		for _, client := range clients {
			client.Close()
		}
	}()
	inspector := txns.Inspector{Client: c.cl, FetchFrom: func(id int32) (kmsg.Requestor, error) {
		if clients[id] == nil {
			client, err := c.newBrokerClient(id)
			if err != nil {
				return nil, err
			}
			clients[id] = client
		}
		return clients[id].SeedBrokers()[0], nil
	}}
	u := txns.Unmarked{TopicPartition: txns.TopicPartition(k), ProducerID: s.ProducerID, ProducerEpoch: s.ProducerEpoch}
	return inspector.Outcome(ctx, u, s.BaseOffset)
}

// newBrokerClient returns a client whose only seed is a broker.
func (c *Consumer) newBrokerClient(id int32) (*kgo.Client, error) {
	meta := c.brokerMetadata(id)
	if meta.Host == "" { // it has returned since the consumer's latest metadata
		c.meta.refresh()
		return nil, kerr.BrokerNotAvailable
	}
	return kgo.NewClient(append(c.connectionOptions(meta), kgo.SeedBrokers(kgoopt.Address(meta)))...)
}

// checkHeldRecords finds out whether the records at a hold have been deleted. After a failure, the next check may.
func (c *Consumer) checkHeldRecords(ctx context.Context, p *partition.State, check *partition.HoldCheck) {
	query := listQuery{key: p.Key(), epoch: check.LeaderEpoch, timestamp: broker.Earliest}
	results, err := c.listOffsetsBackground(ctx, check.Leader, broker.ReadUncommitted, []listQuery{query})
	if start := results[p.Key()]; err == nil && start.Err == nil {
		p.ApplyHoldCheck(start.Offset)
	}
}
