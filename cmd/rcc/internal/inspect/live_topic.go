package inspect

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
)

const (
	maxReads     = 3 // of a partition whose log changes
	stallTimeout = time.Minute
)

// liveTopic is the selected partitions of a topic, and what their reads share.
type liveTopic struct {
	app        *cli.App
	client     *leader.Client
	partitions []*leader.Partition
	problems   *cli.LogProblems
	policy     func() cleanupPolicy
	atTime     map[timeQuery]map[*leader.Partition]int64 // offsets, for the current samples
	noNames    bool                                      // ListTransactions timed out
	notFences  map[*leader.Partition]bool                // a scan has ended with errNotFences
	noteFences sync.Once
}

// openTopic finds the selected partitions and samples their offsets.
func (t *target) openTopic(ctx context.Context, client *kgo.Client) (*liveTopic, error) {
	lt := &liveTopic{app: t.app, problems: &t.problems, client: &leader.Client{
		Kgo: client, RetryTimeout: stallTimeout, Throttle: t.throttle, MaxPartitionBytes: t.app.Config.MaxPartitionBytes,
		OnStall: func(p *leader.Partition) {
			t.app.Infof("%s: retrying: %v", p, p.Err)
			t.app.WarnUnreachable()
		},
	}}
	lt.atTime = map[timeQuery]map[*leader.Partition]int64{}
	lt.notFences = map[*leader.Partition]bool{}
	lt.policy = lazyPolicy(ctx, lt.client, t.topic)
	topic := lt.client.Describe(ctx, t.topic)[t.topic]
	if topic.Err != nil {
		return nil, fmt.Errorf("topic %s: %w", t.topic, topic.Err)
	}
	lt.partitions = topic.Partitions
	if t.partition != allPartitions {
		p := topic.Partition(t.partition)
		if p == nil {
			return nil, fmt.Errorf("topic %s has no partition %d; it has %s", t.topic, t.partition, cli.Plural(int64(len(topic.Partitions)), "partition"))
		}
		lt.partitions = []*leader.Partition{p}
	}
	lt.client.SampleOffsets(ctx, lt.partitions)
	return lt, nil
}

func (t *target) eachPartition(ctx context.Context, client *kgo.Client, f func(source) error) error {
	lt, err := t.openTopic(ctx, client)
	if err != nil {
		return err
	}
	for _, p := range lt.partitions {
		read := func(l *live) error { return f(l) }
		if err := lt.reread(ctx, p, lt.read(p, read), read); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
	}
	return nil
}

// read calls f unless the partition's offsets could not be sampled.
func (lt *liveTopic) read(p *leader.Partition, f func(*live) error) error {
	if p.Err != nil {
		return p.Err
	}
	return f(newLive(lt, p))
}

// reread takes the result of a partition's first read. It starts over after retention,
// compaction or truncation, because skipping offsets could pair records with the wrong marker.
func (lt *liveTopic) reread(ctx context.Context, p *leader.Partition, err error, f func(*live) error) error {
	for reads := 1; ; reads++ {
		if errors.Is(err, errNotFences) { // at most once, and the log has not changed
			err = lt.read(p, f)
		}
		if !errors.Is(err, kerr.OffsetOutOfRange) && !errors.Is(err, errRewritten) && !errors.Is(err, errCompacted) {
			return err
		}
		if reads == maxReads {
			return fmt.Errorf("retention, compaction or truncation overtook %d reads: %w", reads, err)
		}
		lt.app.Infof("%s: retention, compaction or truncation overtook the read; starting again", p)
		lt.resample(ctx, p)
		err = lt.read(p, f)
	}
}

func (lt *liveTopic) resample(ctx context.Context, p *leader.Partition) {
	for _, offsets := range lt.atTime {
		delete(offsets, p)
	}
	lt.client.Refresh(ctx, []*leader.Partition{p})
	lt.client.SampleOffsets(ctx, []*leader.Partition{p})
}

// progress is a bar that concurrent reads advance.
type progress struct {
	*cli.ProgressBar
	mu   sync.Mutex
	done int64
}

func (p *progress) add(offsets int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done += offsets
	p.Set(p.done)
}
