package rckafkago_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

// diffProgram is an application together with the events in its cluster. It opens a reader, takes
// its steps and closes the reader. It remains valid when steps are removed.
type diffProgram struct {
	config     kafka.ReaderConfig // without brokers, dialer and loggers
	partitions []diffPartition
	backlog    int    // messages in each partition before the reader opens
	peerID     string // the other member's client ID, which decides its share of the partitions
	// loginTimeout is the Timeout of a dialer with a resolver and SASL, or 0 for a plain dialer.
	loginTimeout time.Duration
	steps        []diffStep
}

type diffPartition struct {
	topic string
	index int
}

func (p diffPartition) String() string { return fmt.Sprintf("%s/%d", p.topic, p.index) }

// diffStep is one step of a program.
type diffStep interface {
	fmt.Stringer
	// kinds names what the step covers.
	kinds() []string
	// take reports whether the step ended by itself.
	take(r *diffRun) (ended bool)
}

func (p *diffProgram) hasGroup() bool { return p.config.GroupID != "" }

func (p *diffProgram) topics() (topics []string) {
	for _, partition := range p.partitions {
		topics = append(topics, partition.topic)
	}
	return slices.Compact(topics)
}

// kept returns the partitions that the reader has while the other member is in the group.
func (p *diffProgram) kept() []diffPartition {
	if !p.hasGroup() {
		return []diffPartition{{p.config.Topic, p.config.Partition}}
	}
	var all []kafka.Partition
	for _, partition := range p.partitions {
		all = append(all, kafka.Partition{Topic: partition.topic, ID: partition.index})
	}
	members := []kafka.GroupMember{{ID: diffReaderID, Topics: p.topics()}, {ID: p.peerID, Topics: p.topics()}}
	assigned := diffBalancer{}.AssignGroups(members, all)[diffReaderID]
	return slices.DeleteFunc(slices.Clone(p.partitions), func(partition diffPartition) bool {
		return !slices.Contains(assigned[partition.topic], partition.index)
	})
}

// readable returns the partitions that the reader has while it is alone.
func (p *diffProgram) readable() []diffPartition {
	if p.hasGroup() {
		return p.partitions
	}
	return p.kept()
}

// kinds names what the program's config and steps cover.
func (p *diffProgram) kinds() (kinds []string) {
	c := &p.config
	for kind, covered := range map[string]bool{
		"partition reader":    !p.hasGroup(),
		"synchronous commits": p.hasGroup() && c.CommitInterval == 0,
		"CommitInterval":      c.CommitInterval != 0,
		"GroupTopics":         len(c.GroupTopics) > 0,
		"StartOffset":         c.StartOffset == kafka.LastOffset,
		"MaxAttempts":         c.MaxAttempts != 0,
		"MaxBytes":            c.MaxBytes != 0,
		"QueueCapacity":       c.QueueCapacity != 0,
	} {
		if covered {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

func (p *diffProgram) String() string {
	var b strings.Builder
	c := &p.config
	fmt.Fprintf(&b, "  partitions %v with %d messages each\n", p.partitions, p.backlog)
	if p.hasGroup() {
		fmt.Fprintf(&b, "  a group member that keeps %v in a rebalance\n", p.kept())
		fmt.Fprintf(&b, "  GroupTopics=%v StartOffset=%d CommitInterval=%v JoinGroupBackoff=%v\n", c.GroupTopics, c.StartOffset, c.CommitInterval, c.JoinGroupBackoff)
	} else {
		fmt.Fprintf(&b, "  a reader of partition %d\n", c.Partition)
	}
	fmt.Fprintf(&b, "  MaxAttempts=%d ReadBackoffMax=%v MaxBytes=%d QueueCapacity=%d MaxWait=%v\n", c.MaxAttempts, c.ReadBackoffMax, c.MaxBytes, c.QueueCapacity, c.MaxWait)
	if p.loginTimeout > 0 {
		fmt.Fprintf(&b, "  a resolver and SASL, with Dialer.Timeout=%v\n", p.loginTimeout)
	}
	for i, step := range p.steps {
		fmt.Fprintf(&b, "  %2d. %v\n", i+1, step)
	}
	fmt.Fprintf(&b, "  %2d. Close\n", len(p.steps)+1)
	return b.String()
}

func diffPick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// diffDrawProgram returns the program of a seed.
func diffDrawProgram(seed uint64) *diffProgram {
	random := rand.New(rand.NewPCG(seed, 0))
	p := &diffProgram{
		backlog: diffPick(random, 0, 5, 30, 120),
		peerID:  diffPick(random, "a-peer", "z-peer"),
		config: kafka.ReaderConfig{
			Topic:          "a",
			MaxAttempts:    diffPick(random, 0, 0, 1, 5),
			ReadBackoffMax: diffPick(random, 0, 200*time.Millisecond, 3*time.Second),
			MaxBytes:       diffPick[int](random, 0, 0, diffSmallMaxBytes, 10e6),
			QueueCapacity:  diffPick(random, 0, 0, 1, 10),
			MaxWait:        diffPick(random, 0, 0, 2*time.Second),
		},
	}
	for i := range 1 + random.IntN(4) {
		p.partitions = append(p.partitions, diffPartition{"a", i})
	}
	draw := p.drawPartitionStep
	if random.IntN(3) == 0 {
		p.config.Partition = random.IntN(len(p.partitions))
	} else {
		p.drawGroup(random)
		draw = p.drawGroupStep
	}
	for range 2 + random.IntN(7) {
		step := draw(random)
		if random.IntN(2) == 0 {
			p.steps = append(p.steps, p.withWorkInProgress(random, step)...)
		} else {
			p.steps = append(p.steps, step)
		}
	}
	p.drawDialerSteps(rand.New(rand.NewPCG(seed, 1)))
	if p.hasGroup() && random.IntN(2) == 0 {
		p.steps = append(p.steps, diffCommit{diffTogether})
	} else {
		p.steps = append(p.steps, diffConsume{call: diffFetchMessage})
	}
	return p
}

// drawDialerSteps inserts hanging callbacks and refused connections.
func (p *diffProgram) drawDialerSteps(random *rand.Rand) {
	if random.IntN(3) == 0 {
		p.loginTimeout = diffPick(random, time.Second, 10*time.Second)
		hang := diffHang{callback: diffPick(random, diffCallbacks...), ownError: random.IntN(2) == 0, restart: random.IntN(2) == 0}
		p.steps = slices.Insert(p.steps, random.IntN(len(p.steps)+1), []diffStep{hang, diffProduce{1}, diffConsume{call: diffReadMessage}}...)
	}
	// A backlog is costly. It comes last, so that it is read once, and only where a refusal would show.
	if p.config.MaxAttempts == 1 && p.config.MaxBytes != diffSmallMaxBytes && random.IntN(3) == 0 {
		p.steps = append(p.steps, diffCrowdedBacklog{})
	}
}

// withWorkInProgress makes a rebalance or an outage meet buffered and unacknowledged messages,
// which independent steps seldom do.
func (p *diffProgram) withWorkInProgress(random *rand.Rand, step diffStep) []diffStep {
	switch step.(type) {
	case diffRebalance, diffOutage:
		steps := []diffStep{diffProduce{10}, diffConsume{diffFetchMessage, diffPick(random, 3, 8)}, step}
		if p.hasGroup() {
			steps = append(steps, diffCommit{diffPick(random, diffCommitStyles...)})
		}
		return steps
	default:
		return []diffStep{step}
	}
}

func (p *diffProgram) drawGroup(random *rand.Rand) {
	c := &p.config
	c.GroupID = diffGroup
	c.GroupBalancers = []kafka.GroupBalancer{diffBalancer{}}
	c.StartOffset = diffPick(random, 0, kafka.FirstOffset, kafka.LastOffset)
	c.CommitInterval = diffPick(random, 0, 0, time.Second, 20*time.Second)
	c.JoinGroupBackoff = diffPick(random, 0, time.Second)
	if random.IntN(3) == 0 {
		c.Topic = ""
		c.GroupTopics = []string{"a", "b"}
		p.partitions = append(p.partitions, diffPartition{"b", 0}, diffPartition{"b", 1})
	}
}

func (p *diffProgram) drawPartitionStep(random *rand.Rand) diffStep {
	switch random.IntN(7) {
	case 0, 1:
		return diffSeek{diffPick(random, diffSeekTargets...), random.IntN(100)}
	case 2, 3:
		return diffLagLoop{diffPick(random, diffLag, diffReadLag), random.IntN(2) == 0}
	default:
		return p.drawCommonStep(random)
	}
}

func (p *diffProgram) drawGroupStep(random *rand.Rand) diffStep {
	switch random.IntN(10) {
	case 0, 1:
		return diffCommit{diffPick(random, diffCommitStyles...)}
	case 2, 3:
		return diffRebalance{wait: random.IntN(3) > 0}
	case 4:
		return diffConsume{diffFetchMessage, diffPick(random, 3, 20, 0)}
	default:
		return p.drawCommonStep(random)
	}
}

func (p *diffProgram) drawCommonStep(random *rand.Rand) diffStep {
	switch random.IntN(10) {
	case 0, 1:
		return diffProduce{diffPick(random, 1, 10, 40)}
	case 2, 3, 4:
		return diffConsume{diffPick(random, diffFetchMessage, diffReadMessage), diffPick(random, 1, 3, 20, 0)}
	case 5:
		return diffPick[diffStep](random, diffRestart{}, diffSleep{2 * time.Second}, diffSleep{time.Minute})
	default:
		return p.drawOutage(random)
	}
}

func (p *diffProgram) drawOutage(random *rand.Rand) diffStep {
	o := diffOutage{
		fault:    diffPick(random, diffRefusing, diffRefusing, diffSilent),
		scope:    diffCluster,
		duration: diffPick(random, 300*time.Millisecond, 4*time.Second, 40*time.Second, diffLongOutage, diffLongOutage),
		activity: diffPick(random, diffFetching, diffReading, diffReading, diffContinuing, diffClosing),
	}
	if p.hasGroup() {
		o.scope = diffPick(random, diffCluster, diffCluster, diffCoordinator)
		o.activity = diffPick(random, o.activity, o.activity, o.activity, diffCommitting)
	}
	if kept := p.kept(); len(kept) > 0 && random.IntN(4) == 0 {
		o.scope = diffLeader
		o.partition = diffPick(random, kept...)
	}
	return o
}
