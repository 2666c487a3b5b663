package grouptest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// startStyle is how the members of a startModel acknowledge the records of a poll.
type startStyle struct {
	opt kgo.Opt
	ack func(context.Context, *rcconsumer.Consumer, []*kgo.Record) error
}

var startStyles = map[string]startStyle{
	"marks": {kgo.AutoCommitMarks(), func(_ context.Context, c *rcconsumer.Consumer, rs []*kgo.Record) error {
		c.MarkCommitRecords(rs...)
		return nil
	}},
	"descriptions": {kgo.AutoCommitMarks(), func(ctx context.Context, c *rcconsumer.Consumer, rs []*kgo.Record) error {
		for _, r := range rs {
			r.Context = rctest.BeforeCommit(ctx, func(req *kmsg.OffsetCommitRequest) { req.Topics[0].Partitions[0].Metadata = new("rcworker/1:AAAA") })
		}
		c.MarkCommitRecords(rs...)
		return nil
	}},
	"CommitRecords": {rctest.ManualCommit, func(ctx context.Context, c *rcconsumer.Consumer, rs []*kgo.Record) error {
		return c.CommitRecords(ctx, rs...)
	}},
	"CommitUncommittedOffsets": {rctest.ManualCommit, func(ctx context.Context, c *rcconsumer.Consumer, _ []*kgo.Record) error {
		return c.CommitUncommittedOffsets(ctx)
	}},
}

// startModel runs a group that starts at the end, and knows which records it must get.
type startModel struct {
	*testseed.Case
	env     *rctest.Env
	r       *rand.Rand
	style   startStyle
	opts    []kgo.Opt
	pattern bool

	topics  []*modelTopic
	members []func() // each stops one
	owed    []string // no other record may arrive
	trace   []string

	mu  sync.Mutex
	got []string
}

type modelTopic struct {
	name       string
	partitions int32
	// unfound is set until the group has had the time to find a pattern's new topic, and early has its records of that time.
	// The guide allows a deploy to skip those: the new member starts at the end, as of its assignment.
	unfound, deployed bool
	early             []string
}

const (
	modelMetadataAge = 10 * time.Second
	modelSettleTime  = 6 * modelMetadataAge
)

func (m *startModel) log(action string, topic *modelTopic) {
	m.trace = append(m.trace, fmt.Sprint(m.env.Elapsed(), " ", action, " ", topic.name, "/", topic.partitions, ", members: ", len(m.members)))
}

func (m *startModel) write(topic *modelTopic, partition int32) {
	value := fmt.Sprint(topic.name, "/", partition, "#", len(m.owed))
	m.env.Produce(topic.name, partition, value)
	m.owed = append(m.owed, value)
	if topic.unfound {
		topic.early = append(topic.early, value)
	}
	m.log("write "+value, topic)
}

func (m *startModel) join() {
	for _, topic := range m.topics {
		topic.deployed = topic.deployed || topic.unfound
	}
	c := m.env.Consumer(m.opts...)
	ctx, cancel := context.WithCancel(m.env.T.Context())
	var loop sync.WaitGroup
	loop.Go(func() {
		for ctx.Err() == nil {
			records := c.PollFetches(ctx).Records()
			m.mu.Lock()
			for _, r := range records {
				m.got = append(m.got, string(r.Value))
			}
			m.mu.Unlock()
			if len(records) > 0 {
				assert.NoError(m.env.T, m.style.ack(context.WithoutCancel(ctx), c, records))
			}
			c.AllowRebalance()
		}
	})
	m.members = append(m.members, func() {
		cancel()
		loop.Wait()
		c.Close()
	})
}

func (m *startModel) leave(i int) {
	m.members[i]()
	m.members = slices.Delete(m.members, i, i+1)
}

func (m *startModel) stop() {
	for len(m.members) > 0 {
		m.leave(0)
	}
}

// settle also gives each partition of a found topic a record. With manual commits, the guide promises nothing for the
// partitions of a member that has committed nothing in their topic.
func (m *startModel) settle() {
	if len(m.members) == 0 {
		m.join()
	}
	m.env.Sleep(modelSettleTime)
	for _, topic := range m.topics {
		if topic.unfound {
			topic.unfound = false
			for p := range topic.partitions {
				m.write(topic, p)
			}
			m.env.Sleep(modelSettleTime)
		}
	}
}

func (m *startModel) step() {
	topic := m.topics[m.r.IntN(len(m.topics))]
	switch action := m.r.IntN(10); {
	case action < 3:
		m.write(topic, m.r.Int32N(topic.partitions))
	case action < 5 && topic.partitions < 6:
		topic.partitions++
		m.env.AddPartitions(topic.name, int(topic.partitions))
		m.log("add a partition", topic)
		m.write(topic, topic.partitions-1)
		m.Applies("growth", true)
	case action == 5 && len(m.members) < 3:
		m.log("join", topic)
		m.join()
	case action == 6 && len(m.members) > 0:
		m.log("leave", topic)
		m.leave(m.r.IntN(len(m.members)))
	case action == 7:
		m.log("stop", topic)
		m.stop()
		m.Applies("a restart", true)
	case action == 8 && m.pattern && len(m.members) > 0:
		m.settle() // each member has its first matches
		topic = &modelTopic{name: fmt.Sprint("t", len(m.topics)), partitions: 1 + m.r.Int32N(2), unfound: true}
		require.NoError(m.env.T, m.env.CreateTopic(topic.name, topic.partitions, nil))
		m.topics = append(m.topics, topic)
		m.write(topic, 0)
		m.Applies("a new topic", true)
		if m.r.IntN(2) == 0 {
			m.settle()
		}
	default:
		m.log("settle", topic)
		m.settle()
	}
	m.env.Sleep(time.Duration(m.r.IntN(3000)) * time.Millisecond)
}

func (m *startModel) run() {
	first := m.topics[0]
	for p := range first.partitions {
		m.env.Produce(first.name, p, "before the group")
	}
	m.settle()
	for p := range 1 + m.r.Int32N(first.partitions) { // the others stay quiet
		m.write(first, p)
	}
	m.settle()
	for range 25 {
		m.step()
	}
	m.settle()
	m.stop()

	for _, value := range m.got {
		i := slices.Index(m.owed, value)
		require.GreaterOrEqual(m.env.T, i, 0, "%q is old, or has been repeated: %q", value, m.trace)
		m.owed = slices.Delete(m.owed, i, i+1)
	}
	var excused []string
	for _, topic := range m.topics {
		if topic.deployed {
			excused = append(excused, topic.early...)
		}
	}
	require.Subset(m.env.T, excused, m.owed, "records were skipped: %q", m.trace)
}

func TestRandomStartsMatchModel(t *testing.T) {
	t.Parallel()
	kafkatest.NeedsSynctests(t)
	seeds := testseed.Series(t, 2)
	coverage := testseed.NewCoverage(t, map[string]int{"growth": 20, "a restart": 10, "a new topic": 3})
	for name, style := range startStyles {
		for _, protocol := range []string{"range", "cooperative", "KIP-848"} {
			for i, seed := range seeds {
				t.Run(fmt.Sprint(name, " ", protocol, " ", i), func(t *testing.T) {
					kafkatest.SlowCase(t, 4)
					const partitions = 2
					rctest.WithEnv(t, 1, partitions, func(_ *testing.T, env *rctest.Env) {
						m := &startModel{Case: coverage.NewCase(), env: env, r: rand.New(rand.NewPCG(seed, testseed.Salt(name+protocol))), style: style}
						m.topics = []*modelTopic{{name: rctest.Topic, partitions: partitions}}
						m.opts = append(rctest.InGroup(rctest.BalancerOpts[protocol]...),
							rctest.StartAtEnd, style.opt, kgo.BlockRebalanceOnPoll(), kgo.MetadataMaxAge(modelMetadataAge), kgo.FetchMaxWait(5*time.Second))
						m.pattern = m.r.IntN(2) == 0
						if m.pattern {
							m.opts = append(m.opts, kgo.ConsumeTopics("^t.*$"), kgo.ConsumeRegex())
						}
						defer m.stop()
						m.run()
					})
				})
			}
		}
	}
}
