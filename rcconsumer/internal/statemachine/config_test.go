package statemachine

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"pgregory.net/rapid"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// Group kinds that need special handling; the others are keys of BalancerOpts.
const (
	smNoGroup = "none"
	smKIP848  = "KIP-848"
)

type smCommitMode string

const (
	smManual smCommitMode = "manual"
	smMarks  smCommitMode = "marks"
	smAuto   smCommitMode = "auto"
	smGreedy smCommitMode = "greedy"
)

// smPolicy is a start or reset offset.
type smPolicy string

const (
	smAtStart smPolicy = "start"
	smAtEnd   smPolicy = "end"
)

func (p smPolicy) offset() kgo.Offset {
	if p == smAtEnd {
		return kgo.NewOffset().AtEnd()
	}
	return kgo.NewOffset().AtStart()
}

func (p smPolicy) in(incarnation int) smStart {
	return smStart{smLocation: smLocation{incarnation, 0}, lookingUp: p == smAtEnd}
}

const (
	smMaxPollInterval = 3 * time.Second
	smTxnTimeout      = 24 * time.Hour // the model has no timeouts, and a case can last long
	smMaxBatchBytes   = 4096
	// smSessionPadding gives each broker enough partitions for a fetch session.
	smSessionPadding = 104 * smBrokers
)

// smConfig is the environment and the consumer configuration of one sequence.
type smConfig struct {
	group       string
	commitMode  smCommitMode
	bufferBytes int64 // 0: default
	maxFetches  int   // -1: default
	oneBatch    bool  // one batch per Fetch response
	startEmpty  bool  // no records before the first step
	realClock   bool
	reuse       bool // ReuseRecords

	maxWait         time.Duration
	padding         int32 // partitions of an idle topic
	followers       bool
	replicaRecheck  time.Duration // 0: default
	byName          bool          // Fetch v12, OffsetCommit v9 and OffsetFetch v9
	compacted       bool
	start, reset    smPolicy
	static          bool
	maxPollInterval bool
	blockRebalance  bool
	anomalyFail     bool
	prefetch        bool // PrefetchBytes
	requireMarkers  bool
	shortAppends    bool // a ReplicaFetchBytes of 1, so that the time limit of a wait applies within a backlog too

	latency time.Duration // of a response with records
	ahead   smAheadConfig
}

// smAheadConfig is the read-ahead of one sequence. The zero value leaves the consumer's
// defaults, for which the logs are too short.
type smAheadConfig struct {
	connections int
	rangeBytes  int // all thresholds of read-ahead scale with it
	// catchUp ends the sequence with checkCatchUp, in which the handler fails retries times.
	catchUp bool
	retries int
}

func (c smConfig) readsAhead() bool { return c.ahead.connections > 0 }

// allowsTwoMembers reports whether a join may wait for another member. During a
// classic join kgo blocks commits and its auto-commit loop on a mutex, which stops
// a synctest clock.
func (c smConfig) allowsTwoMembers() bool {
	return c.realClock || c.group == smKIP848 || smDurableLocks
}

// sparesGroupProtocol reports whether faults must not delay joins and commits,
// because kgo holds a mutex during both.
func (c smConfig) sparesGroupProtocol() bool { return c.group != smNoGroup && !smDurableLocks }

func smDrawConfig(t *rapid.T, group string, realClock bool) smConfig {
	oneIn := func(n int, label string) bool { return smDrawUniform(t, n, label) == n-1 }
	c := smConfig{
		group:       group,
		realClock:   realClock,
		commitMode:  rapid.SampledFrom([]smCommitMode{smManual, smMarks, smAuto, smGreedy}).Draw(t, "commit mode"),
		bufferBytes: rapid.SampledFrom([]int64{0, 1, 1536, 4096}).Draw(t, "BufferBytes"),
		maxFetches:  rapid.SampledFrom([]int{-1, 1, 0, -1}).Draw(t, "MaxConcurrentFetches"),
		oneBatch:    oneIn(3, "one batch per response"),
		startEmpty:  oneIn(4, "start empty"),
		reuse:       rapid.Bool().Draw(t, "ReuseRecords"),
		followers:   oneIn(3, "followers"),
		byName:      oneIn(4, "no topic IDs"),
		compacted:   oneIn(3, "compaction"),
		maxWait:     500 * time.Millisecond,
		start:       smAtStart,
		reset:       smAtStart,
		anomalyFail: rapid.Bool().Draw(t, "AnomalyFail"),
	}
	c.requireMarkers = smDrawRequireMarkers(t)
	c.shortAppends = rapid.Bool().Draw(t, "ReplicaFetchBytes")
	c.blockRebalance = group != smNoGroup && oneIn(3, "BlockRebalanceOnPoll")
	if c.followers && rapid.Bool().Draw(t, "RecheckPreferredReplicaInterval") {
		c.replicaRecheck = 7 * time.Second
	}
	if realClock { // the rest needs long waits
		return c
	}
	if oneIn(4, "fetch sessions") {
		c.padding = smSessionPadding
	}
	if oneIn(5, "FetchMaxWait") {
		c.maxWait = 30 * time.Second
	}
	if oneIn(4, "start offset") {
		c.start = smAtEnd
	}
	if oneIn(5, "reset offset") {
		c.reset = smAtEnd
	}
	if !c.oneBatch && !oneIn(3, "no read-ahead") {
		c.drawReadAhead(t)
	}
	c.static = group != smNoGroup && oneIn(3, "static membership")
	c.maxPollInterval = group != smNoGroup && oneIn(4, "MaxPollInterval")
	c.prefetch = !c.ahead.catchUp && oneIn(4, "PrefetchBytes") // it slows a catch-up
	return c
}

func smDrawRequireMarkers(t *rapid.T) bool { return smDrawUniform(t, 4, "RequireMarkers") == 3 }

func (c *smConfig) drawReadAhead(t *rapid.T) {
	c.latency = rapid.SampledFrom([]time.Duration{20 * time.Millisecond, 100 * time.Millisecond}).Draw(t, "latency")
	c.ahead = smAheadConfig{
		connections: rapid.SampledFrom([]int{4, 8, 2}).Draw(t, "ReadAheadConnections"),
		rangeBytes:  rapid.SampledFrom([]int{400, 300, 700}).Draw(t, "FetchMaxPartitionBytes"),
		catchUp:     rapid.Bool().Draw(t, "measure a catch-up"),
		retries:     rapid.SampledFrom([]int{10, 0, 3}).Draw(t, "retries"),
	}
	c.bufferBytes *= 8 // the smallest still has no room for a range
}

func (c smConfig) clusterOptions() []kfake.Opt {
	opts := []kfake.Opt{kfake.BrokerConfigs(map[string]string{"transaction.max.timeout.ms": fmt.Sprint(smTxnTimeout.Milliseconds())})}
	if !c.byName {
		return opts
	}
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.Fetch), 12)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9)
	return append(opts, kfake.MaxVersions(versions))
}

// consumerOptions returns the options that need no state of a member.
func (c smConfig) consumerOptions(name string) []kgo.Opt {
	opts := []kgo.Opt{kgo.ConsumeTopics(rctest.Topic), kgo.MaxDecompressBatchBytes(smMaxBatchBytes)}
	add := func(condition bool, more ...kgo.Opt) {
		if condition {
			opts = append(opts, more...)
		}
	}
	add(c.padding > 0, kgo.ConsumeTopics(rctest.Topic, smPaddingTopic))
	add(c.bufferBytes > 0, rcconsumer.BufferBytes(c.bufferBytes))
	add(c.prefetch, testhook.TinyPrefetch(300))
	add(c.requireMarkers, rcconsumer.RequireMarkers())
	add(c.shortAppends, rcconsumer.ReplicaFetchBytes(1))
	add(c.reuse, rcconsumer.ReuseRecords())
	add(c.maxFetches >= 0, kgo.MaxConcurrentFetches(c.maxFetches))
	add(c.oneBatch, kgo.FetchMaxPartitionBytes(1))
	add(c.readsAhead(), kgo.FetchMaxPartitionBytes(int32(c.ahead.rangeBytes)), rcconsumer.ReadAheadConnections(c.ahead.connections))
	add(c.followers, kgo.Rack("near"))
	add(c.replicaRecheck > 0, kgo.RecheckPreferredReplicaInterval(c.replicaRecheck))
	add(c.start == smAtEnd || c.reset == smAtEnd, kgo.ConsumeStartOffset(c.start.offset()), kgo.ConsumeResetOffset(c.reset.offset()))
	add(c.anomalyFail, rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
	if c.group == smNoGroup {
		return opts
	}
	add(true, kgo.ConsumerGroup("g"))
	add(true, rctest.BalancerOpts[c.group]...)
	add(c.commitMode == smManual, kgo.DisableAutoCommit())
	add(c.commitMode == smMarks, kgo.AutoCommitMarks())
	add(c.commitMode == smGreedy, kgo.GreedyAutoCommit())
	add(c.static, kgo.InstanceID(name))
	add(c.maxPollInterval, rcconsumer.MaxPollInterval(smMaxPollInterval))
	add(c.blockRebalance, kgo.BlockRebalanceOnPoll())
	return opts
}

// smDrawGroup draws one of the group kinds, or no group for a quarter of the cases.
func smDrawGroup(t *rapid.T, groups []string) string {
	if smDrawUniform(t, 4, "in a group") == 0 {
		return smNoGroup
	}
	return rapid.SampledFrom(groups).Draw(t, "group")
}
