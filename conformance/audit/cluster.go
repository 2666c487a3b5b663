package audit

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
)

// cluster is the state that the audits of all partitions share.
type cluster struct {
	client  *kgo.Client
	options Options
	allowed limits // by the user
	slots   slots

	throttles broker.Throttles

	mu sync.Mutex
	// unresponsive holds the brokers that have served no chunk since a timeout. Their
	// requests are retried only briefly, so that an outage does not cost a full timeout
	// for each partition.
	unresponsive     map[target]outage
	unexplainedLasts bool // see mayRetryUnexplained
	// topics holds the latest metadata without an error, so that the partitions of a topic
	// need not each request it.
	topics map[string]describedTopic
}

type describedTopic struct {
	broker.Topic
	requestedAt time.Time
}

// describe returns metadata that is at most maxAge old.
func (c *cluster) describe(ctx context.Context, name string, maxAge time.Duration) broker.Topic {
	now := time.Now()
	c.mu.Lock()
	cached, ok := c.topics[name]
	c.mu.Unlock()
	if ok && now.Sub(cached.requestedAt) < maxAge {
		return cached.Topic
	}
	described, err := broker.AnyMetadata(ctx, c.client, name)
	if err != nil {
		return broker.Topic{Err: err}
	}
	topic := described.Topics[name]
	if topic.Err == nil {
		c.mu.Lock()
		c.topics[name] = describedTopic{topic, now}
		c.mu.Unlock()
	}
	return topic
}

// setLeaders sets [Result.Leader]. An election may follow a finding at any time, so it runs after all audits.
func (c *cluster) setLeaders(ctx context.Context, results []Result) {
	var failed []*Result
	var topics []string
	for i := range results {
		if r := &results[i]; r.Verdict == Fail {
			failed = append(failed, r)
			topics = append(topics, r.Topic)
		}
	}
	if len(failed) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, c.options.Timeout)
	defer cancel()
	described, _ := broker.AnyMetadata(ctx, c.client, topics...) // the leaders then stay unknown
	for _, r := range failed {
		if leaders := described.Topics[r.Topic].Leaders; int(r.Partition) < len(leaders) && leaders[r.Partition].ID >= 0 {
			r.Leader = new(leaders[r.Partition].ID)
		}
	}
}

// target is a broker in one role. A broker may serve consumers only as a leader.
type target struct {
	node     int32
	follower bool
}

// outage is the latest timeout of a target.
type outage struct {
	at    time.Time
	cause error
}

// retryTime returns how long a request is retried. It fails for a follower that was just found
// unreachable, because each attempt would delay the audit of partitions that other brokers lead.
func (c *cluster) retryTime(to target) (time.Duration, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o, ok := c.unresponsive[to]
	_, responded := errors.AsType[*kerr.Error](o.cause)
	switch {
	case !ok:
		return c.options.Timeout, nil
	case to.follower && !responded && broker.IsRetriable(o.cause) && time.Since(o.at) < c.options.Timeout:
		return 0, o.cause
	}
	return c.options.Timeout / 20, nil
}

// mayRetryUnexplained reports whether to repeat a Fetch that has failed with errUnexplained since a time. Once that error
// has lasted, the audit cannot pass, and each further failing partition would keep a slot from the healthy ones.
func (c *cluster) mayRetryUnexplained(since time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unexplainedLasts = c.unexplainedLasts || time.Since(since) >= broker.UnexplainedErrorTime
	return !c.unexplainedLasts
}

func (c *cluster) recordOutage(of target, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unresponsive[of] = outage{time.Now(), cause}
}

func (c *cluster) endOutage(of target) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.unresponsive, of)
}
