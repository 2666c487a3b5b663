package statemachine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The isolation machine checks one invariant: while one topic is forbidden, deleted or
// leaderless, or one broker is silent or has moved to a new address, everything that
// does not need it is delivered and committed in the usual time.

const (
	isoBrokers = 3
	isoHealthy = "healthy" // no fault affects this topic
	isoFailing = "failing"
	isoOutput  = "output"

	// isoUsualTime covers the application's work, an auto-commit interval, a Fetch that
	// is found to be overdue, and a Metadata request that is repeated to another broker.
	// It is half of the shortest timeout.
	isoUsualTime = 5 * time.Second
	// isoRecoveryTime is how long work may take to resume after it was held up. It covers
	// kgo's retries, and the session timeout of a member that could not leave.
	isoRecoveryTime = 2 * time.Minute
)

type isoPartition struct {
	topic string
	id    int32
}

func (p isoPartition) String() string { return fmt.Sprintf("%s/%d", p.topic, p.id) }

// leader gives the topics one broker each, and one in common.
func (p isoPartition) leader() int32 {
	if p.topic == isoFailing {
		return p.id + 1
	}
	return p.id
}

var isoPartitions = []isoPartition{{isoHealthy, 0}, {isoHealthy, 1}, {isoFailing, 0}, {isoFailing, 1}}

// isoFault is the one part that is failing. The zero value is no fault.
type isoFault struct {
	topic  bool   // isoFailing
	silent *int32 // a broker
	end    func()
	// rejoined is set if a member may have missed the failing topic. As in kgo, it finds a
	// topic by regex after MetadataMaxAge, and repeats OffsetFetch only at an assignment.
	rejoined bool
}

type isoMachine struct {
	t       *testing.T
	cluster *kafkatest.Cluster
	config  isoConfig
	apps    []*isoApp
	fault   isoFault
	written int // numbers the records
	// lostAddress is set once an earlier address of a broker is unreachable.
	lostAddress bool

	deliveries isoDeliveries
	began      time.Time
	trace      []string
	violation  string
}

// isoStep is an action with an argument, which the action reduces to its range.
type isoStep struct{ action, n int }

var isoActions = []func(*isoMachine, int){
	(*isoMachine).wait,
	(*isoMachine).abortTransaction,
	(*isoMachine).failTopic,
	(*isoMachine).failTopic,
	(*isoMachine).silenceBroker,
	(*isoMachine).moveBroker,
	(*isoMachine).restart,
	(*isoMachine).rebalance,
}

func isoCheck(t *testing.T) {
	smSetCases(t, *smCases/2)
	groups := slices.Sorted(maps.Keys(rctest.BalancerOpts))
	failures := make(map[string]*isoMachine) // as in smCheck
	smRapidCheck(t, func(rt *rapid.T) {
		config := isoDrawConfig(rt, groups)
		steps := rapid.SliceOf(rapid.Custom(func(t *rapid.T) isoStep {
			return isoStep{smDrawUniform(t, len(isoActions), "action"), smDrawUniform(t, 360, "n")}
		})).Draw(rt, "steps")
		key := fmt.Sprint(config, steps)
		m := failures[key]
		if m == nil {
			kafkatest.Virtual(t, config.cluster(), func(t *testing.T, c *kafkatest.Cluster) { m = isoRun(t, c, config, steps) })
		}
		if m != nil && m.violation != "" {
			failures[key] = m
			rt.Logf("%+v\n%s", config, strings.Join(m.trace, "\n"))
			rt.Fatal(m.violation)
		}
	})
}

func isoRun(t *testing.T, c *kafkatest.Cluster, config isoConfig, steps []isoStep) *isoMachine {
	m := &isoMachine{t: t, cluster: c, config: config, began: time.Now()}
	m.createTopic(isoHealthy)
	m.createTopic(isoFailing)
	require.NoError(t, c.Fake().CreateTopic(isoOutput, 1, nil))
	require.NoError(t, c.Fake().MoveTopicPartition(isoOutput, 0, config.outputLeader))
	m.addTrace("coordinators: group %d, transaction %d", c.Fake().CoordinatorFor(config.group), c.Fake().CoordinatorFor(config.transactionalID(0)))
	for i := range config.members {
		m.apps = append(m.apps, m.startApp(i))
	}
	m.recover()
	for _, s := range steps {
		if m.violation != "" {
			break
		}
		isoActions[s.action](m, s.n)
		m.probe("isolation: a fault holds up other work", isoUsualTime, s.n)
	}
	m.endFault()
	for _, app := range m.apps {
		app.stop()
	}
	return m
}

func (m *isoMachine) createTopic(topic string) {
	require.NoError(m.t, m.cluster.Fake().CreateTopic(topic, 2, nil))
	for id := range int32(2) {
		require.NoError(m.t, m.cluster.Fake().MoveTopicPartition(topic, id, isoPartition{topic, id}.leader()))
	}
}

func (m *isoMachine) addTrace(format string, args ...any) {
	if m.violation == "" {
		m.trace = append(m.trace, fmt.Sprintf("%7.2fs ", time.Since(m.began).Seconds())+fmt.Sprintf(format, args...))
	}
}

// needsFault reports whether the delivery and commit of a partition need the failing part.
func (m *isoMachine) needsFault(p isoPartition) bool {
	if m.fault.silent == nil {
		return m.fault.topic && p.topic == isoFailing
	}
	needed := []int32{p.leader()}
	if m.config.style != isoNoGroup {
		needed = append(needed, m.cluster.Fake().CoordinatorFor(m.config.group))
	}
	if m.config.style == isoSession {
		needed = append(needed, m.config.outputLeader)
		for i := range m.apps {
			needed = append(needed, m.cluster.Fake().CoordinatorFor(m.config.transactionalID(i)))
		}
	}
	return slices.Contains(needed, *m.fault.silent)
}

// write appends a record and returns its value and offset. A session produces no output
// for an odd n.
func (m *isoMachine) write(p isoPartition, n int) (value string, offset int64) {
	m.written++
	value = fmt.Sprint([]string{isoCopied, isoFiltered}[n%2], m.written)
	return value, m.cluster.Produce(m.t, p.topic, p.id, kafkatest.Values(value))
}

// probe writes to each partition that does not need the failing part, and requires the
// records to be delivered and committed within limit.
func (m *isoMachine) probe(invariant string, limit time.Duration, n int) {
	type expected struct {
		value  string
		offset int64
	}
	pending := make(map[isoPartition]expected)
	for _, p := range isoPartitions {
		if m.violation == "" && !m.needsFault(p) {
			value, offset := m.write(p, n)
			pending[p] = expected{value, offset}
		}
	}
	for deadline := time.Now().Add(limit); len(pending) > 0 && time.Now().Before(deadline); {
		time.Sleep(100 * time.Millisecond)
		maps.DeleteFunc(pending, func(p isoPartition, e expected) bool {
			return m.deliveries.has(e.value) && (m.config.style == isoNoGroup || m.committed(p) > e.offset)
		})
	}
	if len(pending) == 0 {
		return
	}
	for p, e := range pending {
		m.addTrace("VIOLATION: %v@%d: delivered %t, committed %d", p, e.offset, m.deliveries.has(e.value), m.committed(p))
	}
	for _, app := range m.apps {
		m.addTrace("%s", app.describe())
	}
	m.violation = invariant
}

func (m *isoMachine) committed(p isoPartition) int64 {
	if g := m.cluster.Fake().GroupInfo(m.config.group); g != nil {
		if c, ok := g.Commits[p.topic][p.id]; ok {
			return c.Offset
		}
	}
	return -1
}

// recover waits for work that was rightly held up, or that waits for kgo's group protocol.
func (m *isoMachine) recover() {
	limit := isoRecoveryTime
	if m.fault.silent != nil && m.config.style == isoSession {
		// kgo sends a new client's lookups to any broker. If that is the silent one twice, the
		// transaction times out, and the next session takes the same chance.
		limit *= 5
	}
	if m.config.members > 1 { // a cooperative rebalance has a second round
		m.probe("progress: work did not resume", limit, 0)
		time.Sleep(isoUsualTime)
	}
	// A new session has yet to find the brokers for either kind of commit. If it is replaced
	// meanwhile, so has the next.
	const maxSessions = 5
	var probed []*rcconsumer.Consumer
	for i := 0; i < maxSessions && !slices.Equal(probed, m.consumers()); i++ {
		probed = m.consumers()
		for n := range 2 {
			m.probe("progress: work did not resume", limit, n)
		}
	}
}

func (m *isoMachine) consumers() (all []*rcconsumer.Consumer) {
	for _, app := range m.apps {
		all = append(all, app.consumer())
	}
	return all
}

func (m *isoMachine) endFault() {
	if m.fault.end == nil {
		return
	}
	m.addTrace("the fault ends")
	m.fault.end()
	if m.fault.topic && (m.fault.rejoined || m.config.regex || m.config.style == isoSession) {
		for i := range m.apps {
			m.replaceApp(i)
		}
	}
	m.fault = isoFault{}
	m.recover()
}

func (m *isoMachine) wait(n int) {
	d := []time.Duration{2 * time.Second, 12 * time.Second, 40 * time.Second}[n%3]
	m.addTrace("wait %v", d)
	time.Sleep(d)
}

// abortTransaction leaves a tail that is committed without any record.
func (m *isoMachine) abortTransaction(n int) {
	if p := isoPartitions[n%len(isoPartitions)]; !m.needsFault(p) && m.config.style != isoNoGroup && !m.fault.topic {
		m.addTrace("a transaction aborts in %v", p)
		m.writeAborted(p)
	}
}

func (m *isoMachine) writeAborted(p isoPartition) {
	upstream := m.cluster.Producer(m.t, kafkatest.ProducerConfig{TransactionalID: "upstream"})
	upstream.Produce(m.t, p.topic, p.id, kafkatest.Values("aborted"))
	upstream.Abort(m.t)
}

// leaveUncommitted writes a record or an aborted tail, and returns while the application
// works on it.
func (m *isoMachine) leaveUncommitted(p isoPartition, n int) {
	switch n % 3 {
	case 0:
		return
	case 1:
		m.addTrace("a record of %v is uncommitted", p)
		m.write(p, n/3)
	default:
		m.addTrace("an aborted tail of %v is uncommitted", p)
		m.writeAborted(p)
	}
	time.Sleep(isoWorkTime / 2)
}

// isoTopicFaults are the ways in which kfake fails isoFailing, apart from its deletion.
var isoTopicFaults = []struct {
	name   string
	faults []kfake.Fault
}{
	{"is forbidden", []kfake.Fault{{Err: kerr.TopicAuthorizationFailed}}},
	{"may only be described", []kfake.Fault{{Keys: []kmsg.Key{kmsg.Fetch, kmsg.OffsetCommit, kmsg.TxnOffsetCommit}, Err: kerr.TopicAuthorizationFailed}}},
	{"is leaderless", []kfake.Fault{
		{Keys: []kmsg.Key{kmsg.Metadata}, Partitions: []int32{0, 1}, Err: kerr.LeaderNotAvailable},
		{Keys: []kmsg.Key{kmsg.Fetch, kmsg.ListOffsets}, Err: kerr.NotLeaderForPartition},
	}},
	{"is leaderless as a whole", []kfake.Fault{
		{Keys: []kmsg.Key{kmsg.Metadata}, Err: kerr.LeaderNotAvailable},
		{Keys: []kmsg.Key{kmsg.Fetch, kmsg.ListOffsets}, Err: kerr.NotLeaderForPartition},
	}},
}

func (m *isoMachine) failTopic(n int) {
	m.endFault()
	kind, n := n%(len(isoTopicFaults)+1), n/(len(isoTopicFaults)+1)
	m.leaveUncommitted(isoPartition{isoFailing, 0}, n)
	m.fault.topic = true
	if kind == len(isoTopicFaults) {
		m.addTrace("%s is deleted", isoFailing)
		require.NoError(m.t, m.cluster.Fake().DeleteTopic(isoFailing))
		m.fault.end = m.recreateTopic
		return
	}
	m.addTrace("%s %s", isoFailing, isoTopicFaults[kind].name)
	faults := slices.Clone(isoTopicFaults[kind].faults)
	for i := range faults {
		faults[i].Topic = isoFailing
		faults[i].Count = -1
	}
	m.fault.end = m.cluster.Fake().Fault(faults...).Remove
}

func (m *isoMachine) recreateTopic() {
	m.createTopic(isoFailing)
	time.Sleep(2 * isoUsualTime) // until then, a Fetch by name reads at the old position
}

// allowsBrokerFaults reports whether a case can have faults of brokers; see
// smConfig.sparesGroupProtocol.
func (m *isoMachine) allowsBrokerFaults() bool {
	return smDurableLocks || m.config.style == isoNoGroup || m.config.style == isoSession
}

func (m *isoMachine) silenceBroker(n int) {
	if !m.allowsBrokerFaults() {
		return
	}
	m.endFault()
	broker := int32(n % isoBrokers)
	m.leaveUncommitted(isoPartitions[n/isoBrokers%len(isoPartitions)], n/isoBrokers/len(isoPartitions))
	m.addTrace("broker %d is silent", broker)
	m.fault = isoFault{silent: &broker, end: m.cluster.Silence(broker)}
}

func (m *isoMachine) moveBroker(n int) {
	if !m.allowsBrokerFaults() {
		return
	}
	m.endFault()
	broker, old := int32(n%isoBrokers), kafkatest.OldAddress(n/isoBrokers%3)
	m.addTrace("broker %d moves, and its old address is %v", broker, old)
	m.cluster.MoveVirtual(broker, old)
	limit := isoUsualTime
	// A dial that has begun, or the backoff after an earlier fault, runs out first. A session that has
	// not needed a broker since its move may still dial the earlier address, as any kgo producer does.
	if old != kafkatest.Refused || m.lostAddress && m.config.style == isoSession {
		limit += kafkatest.DialTimeout
	}
	if old == kafkatest.Reused && m.lostAddress { // kgo starts again from its seeds, and waits for an unreachable one
		limit = isoRecoveryTime
	}
	m.lostAddress = m.lostAddress || old == kafkatest.Unreachable
	// A session's producer learns of the move only when it has output. Until then, the next
	// fault would be a second one.
	for i := range 2 {
		m.probe("isolation: the old address stays in use", limit, n+i)
	}
}

func (m *isoMachine) restart(n int) {
	m.replaceApp(n % len(m.apps))
	m.awaitJoin()
}

func (m *isoMachine) replaceApp(i int) {
	m.addTrace("member %d restarts", i)
	m.apps[i].stop()
	m.apps[i] = m.startApp(i)
}

func (m *isoMachine) rebalance(n int) {
	m.addTrace("member %d forces a rebalance", n%len(m.apps))
	m.apps[n%len(m.apps)].consumer().ForceRebalance()
	m.awaitJoin()
}

func (m *isoMachine) awaitJoin() {
	m.fault.rejoined = true
	if m.fault.silent != nil { // kgo may send a request of the join there
		time.Sleep(isoRecoveryTime / 2)
	}
	m.recover()
}
