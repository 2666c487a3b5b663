package tracker

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/progress"
	"example.com/readcommitted/internal/testkit/testseed"
)

// collidingKeys have one hash.
var collidingKeys = []string{"edknxurb", "vrsvxkqp"}

// stored is a record of the log. A polled record's ProducerID is its index in groupModel.all.
type stored struct {
	id       int64
	offset   int64
	epoch    int32
	key      string
	finished int
	passed   bool // a reset has skipped it, so a commit may too
}

func (s *stored) settled() bool { return s.finished > 0 || s.passed }

// groupModel passes one partition from owner to owner, through the commits of a log that may be truncated,
// compacted, reset or recreated. It does the part of the consumer and the worker.
type groupModel struct {
	t *testing.T
	r *rand.Rand
	*testseed.Case

	all, log []*stored
	source   progress.Source
	end      int64
	epoch    int32
	epochs   int32           // the highest so far
	epochEnd map[int32]int64 // the highest end of each epoch in any replica
	keys     int

	committed int64
	metadata  string
	start     int64 // of the next owner: committed, unless the log has changed
	// exact is set while no owner may repeat a record.
	exact bool

	owner             *Tracker
	p                 *Partition
	topic             string
	truncatedAt       map[*byte]int64 // by the address of an earlier topic
	position          int64
	running, sleeping []*Job
	now               time.Duration
}

func (m *groupModel) write() {
	for range 1 + m.r.IntN(20) {
		m.end += oneOf[int64](m.r, 0, 0, 0, 1, 5) // markers and aborted records
		key := oneOf(m.r, "bad", collidingKeys[m.r.IntN(2)], fmt.Sprint(m.r.IntN(m.keys)), fmt.Sprint(m.r.IntN(m.keys)))
		m.all = append(m.all, &stored{id: int64(len(m.all)), offset: m.end, epoch: m.epoch, key: key})
		m.log = append(m.log, m.all[len(m.all)-1])
		m.end++
		m.epochEnd[m.epoch] = m.end
	}
}

func (m *groupModel) electLeader() {
	m.epochs++
	m.epoch = m.epochs
}

func (m *groupModel) from(offset int64) []*stored {
	i, _ := slices.BinarySearchFunc(m.log, offset, func(s *stored, offset int64) int { return int(s.offset - offset) })
	return m.log[i:]
}

func (m *groupModel) compact() {
	m.log = slices.DeleteFunc(m.log, func(*stored) bool { return m.r.IntN(4) == 0 })
}

// truncate may elect a replica that has further records of an old epoch.
func (m *groupModel) truncate() {
	m.end = max(m.source.LogStartOffset, m.end-m.r.Int64N(60))
	m.log = m.log[:len(m.log)-len(m.from(m.end))]
	m.electLeader()
	if n := len(m.log); n > 0 && m.epochEnd[m.log[n-1].epoch] == m.log[n-1].offset+1 {
		m.end = m.log[n-1].offset + 1
		m.epoch = m.log[n-1].epoch
	}
	m.start = min(m.start, m.end)
	m.exact = false
	for topic, end := range m.truncatedAt {
		m.truncatedAt[topic] = min(end, m.end)
	}
	if m.position > m.end {
		m.position = m.end
		m.truncatedAt[unsafe.StringData(m.topic)] = m.end
		m.topic = strings.Clone(m.topic)
	}
	m.write()
}

// expire deletes records that the owner has not read. Its reset policy then skips some that are readable.
func (m *groupModel) expire() {
	m.write()
	if unread := m.from(m.position); len(unread) > 3 && m.start < unread[1].offset {
		m.source.LogStartOffset = unread[1].offset
		m.log = unread[1:]
		m.position = unread[3].offset
		m.exact = false
		for _, s := range unread[1:3] {
			s.passed = true
		}
	}
}

// recreate leaves the commit of the old topic, as if the coordinator were late to delete it.
func (m *groupModel) recreate() {
	m.source = progress.Source{TopicID: progress.TopicID{m.source.TopicID[0] + 1}}
	m.log = nil
	m.end = m.committed
	m.start = m.committed
	m.write()
	m.crash()
}

func (m *groupModel) assign() {
	cfg := Config{
		Concurrency: oneOf(m.r, 1, 4, 32), BatchSize: 1, MaxKeyQueue: time.Hour, Isolate: m.r.IntN(8) > 0, MaxMetadata: oneOf(m.r, 4096, 4096, 100), ManyRetries: true,
		MaxUnfinished: Amount{oneOf[int64](m.r, 100, 10_000), 1 << 20}, MaxUncommitted: Amount{10_000, 1 << 20},
	}
	m.exact = m.exact && (cfg.Isolate || m.metadata == "")
	m.owner = New(cfg)
	m.p = m.owner.Assign(Key{"topic", 0})
	m.p.Log().Inherit(m.metadata, m.committed)
	m.topic = strings.Clone("topic")
	m.truncatedAt = map[*byte]int64{}
	m.position = m.start
	m.running = nil
	m.sleeping = nil
}

func (m *groupModel) poll() {
	unread := m.from(m.position)
	m.p.Log().From(m.source)
	for _, s := range unread[:min(len(unread), m.owner.PollSize(), 1+m.r.IntN(30))] {
		r := &kgo.Record{Topic: m.topic, Offset: s.offset, LeaderEpoch: s.epoch, Key: []byte(s.key), ProducerID: s.id}
		if m.r.IntN(2000) == 0 {
			r.LeaderEpoch = -1
			m.exact = false
		}
		before := m.owner.Unfinished()
		m.owner.Add(m.p, []*kgo.Record{r}, nil, m.now)
		require.False(m.t, m.owner.Unfinished() == before && s.finished == 0, "%+v is skipped", s)
		m.position = s.offset + 1
	}
}

func (m *groupModel) startAll() {
	for len(m.running) < m.owner.cfg.Concurrency {
		call := m.owner.Start(nil, m.now)
		if len(call) == 0 {
			return
		}
		s := m.all[call[0].Records[0].ProducerID]
		m.Applies("no repeats after a description", m.exact && m.metadata != "")
		require.False(m.t, m.exact && s.finished > 0, "%+v is repeated", s)
		if i := slices.Index(m.log, s); i >= 0 {
			require.False(m.t, slices.ContainsFunc(m.log[:i], func(o *stored) bool { return o.key == s.key && !o.settled() }), "%+v is out of order", s)
		}
		m.running = append(m.running, call[0])
	}
}

func (m *groupModel) take(from *[]*Job) []*Job {
	if len(*from) == 0 {
		return nil
	}
	i := m.r.IntN(len(*from))
	j := (*from)[i]
	*from = slices.Delete(*from, i, i+1)
	return []*Job{j}
}

// endCall fails the bad key, and others, with the given chances in percent.
func (m *groupModel) endCall(bad, others int) {
	for _, j := range m.take(&m.running) {
		s := m.all[j.Records[0].ProducerID]
		if chance := m.r.IntN(100); chance < others || (s.key == "bad" && chance < bad) {
			m.sleeping = append(m.sleeping, m.owner.BackOff([]*Job{j}, oneOf(m.r, Failed, KeyFailed), m.now, time.Second)...)
			return
		}
		s.finished++
		m.owner.Finish(j, Succeeded, m.now)
	}
}

func (m *groupModel) work(bad, others int) {
	m.startAll()
	m.endCall(bad, others)
	m.owner.Retry(m.take(&m.sleeping))
	m.now += TickInterval
	m.owner.Tick(m.now)
}

func (m *groupModel) commit() {
	for _, mark := range m.owner.TakeMarks() {
		describe, described := m.owner.Describer(m.owner.Partition(Key{mark.Topic, mark.Partition}))
		if !m.p.Stopped() && m.r.IntN(2) == 0 { // the commit is later than its mark
			m.poll()
			m.work(100, 0)
		}
		m.committed = mark.Offset + 1
		if end, truncated := m.truncatedAt[unsafe.StringData(mark.Topic)]; truncated { // the consumer then ignores its metadata
			m.committed = min(m.committed, end)
			described = false
		}
		if unread := m.from(m.committed); len(unread) > 0 && m.r.IntN(2) == 0 {
			m.committed = min(unread[0].offset, m.position)
		}
		m.start = m.committed
		m.metadata = ""
		if described {
			m.metadata, _ = describe(m.committed).Encode(m.committed, m.owner.MetadataLimit())
		}
	}
	m.owner.Committed(m.owner.Acknowledged())
	for _, s := range m.log[:len(m.log)-len(m.from(m.start))] {
		require.True(m.t, s.settled(), "the commit of %d passes %+v", m.start, s)
	}
}

func (m *groupModel) crash() {
	m.exact = false
	m.assign()
}

// handOver requires that a drain with the option waits for no bad key, if the keys fit.
func (m *groupModel) handOver() {
	m.owner.Stop(m.p, never)
	running := len(m.running)
	fits := m.owner.described(m.p) && m.owner.cfg.MaxMetadata == 4096 && m.keys < 100
	for steps := 0; !m.p.Drained(); steps++ {
		require.False(m.t, m.Applies("a drain starts no call", fits) && steps >= running, "the drain has started a call")
		m.work(50, 10)
	}
	_, repeats := m.p.AbandonedRetry()
	require.False(m.t, repeats)
	m.exact = m.exact && (!m.owner.cfg.Isolate || m.owner.described(m.p)) // the rest of an inherited one may not fit
	m.commit()
	m.assign()
}

// catchUp finishes all records, after which no owner has a reason to repeat one.
func (m *groupModel) catchUp() {
	for m.poll(); m.p.first != nil || len(m.from(m.position)) > 0; m.poll() {
		m.work(0, 0)
		m.commit()
	}
	m.commit()
	m.exact = len(m.from(m.start)) == 0
	for _, s := range m.log {
		require.True(m.t, s.settled(), "%+v is lost", s)
	}
}

func TestOwnersSkipOnlyFinishedRecords(t *testing.T) {
	require.Equal(t, progress.KeyOf([]byte(collidingKeys[0])), progress.KeyOf([]byte(collidingKeys[1])))
	coverage := testseed.NewCoverage(t, map[string]int{"no repeats after a description": 25, "a drain starts no call": 15})
	for _, seed := range testseed.Series(t, *modelCases) {
		r := rand.New(rand.NewPCG(seed, 0))
		m := &groupModel{t: t, r: r, keys: oneOf(r, 3, 50, 5000), exact: true, epochEnd: map[int32]int64{}, source: progress.Source{TopicID: progress.TopicID{1}}}
		m.Case = coverage.NewCase()
		m.assign()
		failures := oneOf(r, 0, 10, 50)
		work := func() { m.work(100, failures) }
		sometimes := []func(){m.write, m.write, m.poll, m.poll, m.poll, m.commit, m.commit}
		rarely := []func(){m.handOver, m.handOver, m.handOver, m.electLeader, m.compact}
		if r.IntN(2) == 0 {
			rarely = append(rarely, m.crash, m.crash, m.truncate, m.truncate, m.expire, m.recreate, m.catchUp)
		}
		for range 1000 {
			switch n := r.IntN(100); {
			case n < 3:
				oneOf(r, rarely...)()
			case n < 20:
				oneOf(r, sometimes...)()
			default:
				work()
			}
		}
		m.catchUp()
	}
}

func newIsolatingDriver(t *testing.T, cfg Config) (*driver, *Partition) {
	cfg.Isolate = true
	cfg.MaxMetadata = math.MaxInt
	d := newDriver(t, cfg)
	p := d.topic("a", 1)[0]
	p.Log().From(progress.Source{TopicID: progress.TopicID{1}})
	return d, p
}

func TestKeysPassALongQueueAlsoWithTheBrakeOn(t *testing.T) {
	d, p := newIsolatingDriver(t, Config{Concurrency: 1})
	d.addKeys(p, slices.Repeat([]string{"bad"}, 5000)...)
	d.add(p, 7)
	d.fail(d.startAll())
	require.True(t, p.brake.On())
	require.False(t, d.Pause(p))
	d.add(p, 1)
	d.requireStarts(5007)
}

func TestProbeNeedNotTryEachBadKeyFirst(t *testing.T) {
	d, p := newIsolatingDriver(t, Config{Concurrency: 1})
	d.add(p, 200)
	d.fail(d.start(8))
	for probes := 0; d.fail(d.start(1))[0].Offset < 100; probes++ {
		require.Less(t, probes, 10)
		d.pass(time.Second)
	}
}

func TestPartitionWaitsAtALimitOnlyWhileItsKeyHoldsIt(t *testing.T) {
	for limit, cfg := range map[string]Config{"MaxUnfinished": {MaxUnfinished: Amount{100, 1 << 20}}, "MaxUncommitted": {MaxUncommitted: Amount{100, 1 << 20}}} {
		cfg.Concurrency = 1
		d, p := newIsolatingDriver(t, cfg)
		d.add(p, 100)
		d.finish(d.startAll(), Succeeded) // they await a commit
		d.addKeys(p, "first")
		d.addKeys(p, slices.Repeat([]string{"long"}, 40)...)
		require.False(t, d.Pause(p))
		d.add(p, 10)
		require.True(t, d.Pause(p))
		require.Equal(t, []AtLimit{{p.key, map[string]int64{"MaxUnfinished": 101, "MaxUncommitted": 100}[limit], limit}}, d.AtLimits())
		d.finish(d.start(1), Succeeded)
		require.True(t, d.Resume(p))
	}
}

func TestManyPartitionsShareTheSizeOfACommit(t *testing.T) {
	d, _ := newIsolatingDriver(t, Config{Concurrency: 1})
	d.topic("a", 1000)
	require.Less(t, 1000*d.MetadataLimit(), 600_000)
}

func TestJobsAreCopiedWhileOnlyProbesFail(t *testing.T) {
	d := newDriver(t, Config{Concurrency: 1, Isolate: true, MaxMetadata: 4096})
	p := d.topic("t", 1)[0]
	d.add(p, 1000)
	p.brake.Apply()
	probe := d.fail(d.start(1))[0]
	require.NotSame(t, p.first, probe)
	d.pass(time.Second)
	require.True(t, probe.copied)
}

func TestEndOfACallInADrainBuildsNoDescription(t *testing.T) {
	for name, end := range map[string]func(*driver, []*Job){
		"a success": func(d *driver, jobs []*Job) { d.finish(jobs, Succeeded) },
		"a failure": func(d *driver, jobs []*Job) { d.fail(jobs) },
	} {
		d, p := newIsolatingDriver(t, Config{Concurrency: 1000})
		d.add(p, 1000)
		jobs := d.startAll()
		d.Stop(p, time.Minute)
		allocations := testing.AllocsPerRun(100, func() {
			end(d, jobs[len(jobs)-1:])
			jobs = jobs[:len(jobs)-1]
		})
		require.LessOrEqual(t, allocations, 2.0, name)
	}
}

// The description has room for about 20 keys.
func TestDrainAbandonsOnlyFutileRetries(t *testing.T) {
	for name, test := range map[string]struct {
		fail     func(*driver, []*Job)
		restarts bool
	}{
		"two failures":  {func(d *driver, jobs []*Job) { d.failKeys(jobs, 2, 0) }, true},
		"three":         {func(d *driver, jobs []*Job) { d.failKeys(jobs, 3, 0) }, false},
		"a key timeout": {func(d *driver, jobs []*Job) { d.failKeys(jobs, 1, callTimeout) }, false},
	} {
		for _, bad := range []int{10, 30} {
			d, p := newIsolatingDriver(t, Config{Concurrency: 64})
			d.LowerMetadataLimit(180)
			d.add(p, bad)
			badJobs := d.startAll()
			test.fail(d, badJobs)
			d.Retry(badJobs[:bad/2])
			d.add(p, 31)
			var others []*Job
			for range 31 { // as if the handlers had been busy
				others = append(others, p.fresh.pop())
				d.Tracker.start(others[len(others)-1], d.now)
			}
			d.finish(others[30:], Succeeded)
			d.Requeue(others[:30])

			d.Stop(p, d.now+time.Minute)
			d.Retry(badJobs[bad/2:])
			require.False(t, p.Drained(), name)
			jobs := d.startAll()
			require.Len(t, jobs, map[bool]int{true: 30 + bad, false: 30}[test.restarts], name)
			d.finish(jobs, Succeeded)
			require.True(t, p.Drained(), name)
			require.Equal(t, test.restarts || bad == 10, d.described(p), name)
		}
	}
}

// failKeys lets running jobs fail n times, each after the given time, and leaves them in their backoff.
func (d *driver) failKeys(jobs []*Job, n int, after time.Duration) {
	for i := range n {
		if i > 0 {
			d.Retry(jobs)
			require.Len(d.t, d.startAll(), len(jobs))
		}
		d.pass(after)
		for _, j := range jobs {
			d.BackOff([]*Job{j}, KeyFailed, d.now, time.Second)
		}
	}
}

func TestKeysThatTimeOutArePacedApartFromOtherRetries(t *testing.T) {
	d, p := newIsolatingDriver(t, Config{Concurrency: 20})
	d.add(p, 200)
	bad := d.startAll()
	d.failKeys(bad, 1, callTimeout)
	d.Retry(bad)
	d.add(p, 3)
	first := d.startAll()
	require.Len(t, first, 1+3)
	d.Retry(d.fail(first[1:]))
	d.requireStarts(200, 201, 202)

	started := 0
	for range callTimeout / TickInterval {
		d.pass(TickInterval)
		started += len(d.startAll())
	}
	require.InDelta(t, 10, started, 1, "half of the handlers")

	d.pass(time.Second)
	for range 100 { // the keys have recovered
		jobs := d.start(1)
		require.Len(t, jobs, 1)
		d.finish(jobs, Succeeded)
	}
}

func TestKeyFailureOfAProbeAllowsAnother(t *testing.T) {
	d, p := newIsolatingDriver(t, Config{Concurrency: 1})
	d.add(p, 200)
	d.fail(d.start(8))
	for range 100 {
		probe := d.startAll()
		require.Len(t, probe, 1)
		d.failKeys(probe, 1, 0)
	}
}
