package partition

import (
	"cmp"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/subscription"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

const testLeader = 1

const testFollower = 2

var (
	errOutOfRange = errors.New("out of range")
	errTruncated  = errors.New("truncated")
	errBatch      = errors.New("unusable batch")
	errNoProgress = errors.New("no progress")
	errVersion    = errors.New("old Fetch version")
	errAnomaly    = errors.New("anomaly")

	oldID, newID = topicid.ID{1}, topicid.ID{2}
)

// fixture is the owner, the fetcher and the broker of one partition, whose leader has epoch 3.
type fixture struct {
	t      *testing.T
	p      *State
	events []Events
	// revoking has the arguments of Revoking.
	revoking []bool

	version int16 // of the responses
	held    bool  // the fetcher has deferred a request
	// session parks idle partitions, unless it is nil.
	session *session
	// trim runs once, when the lock is released for decoding, unless it is nil.
	trim func()
}

// session is a fetch session, and its record of the partition.
type session struct {
	parked                       bool
	omittedAt, emptyAt, deadline time.Time
}

func (s *session) Omissions() (omittedAt, emptyAt time.Time) { return s.omittedAt, s.emptyAt }
func (s *session) Unpark()                                   { s.parked = false }

// subtest runs a case on virtual time, so that it can compare times exactly.
func subtest(t *testing.T, name string, body func(*testing.T)) {
	t.Run(name, func(t *testing.T) { bubble.Test(t, body) })
}

func newFixture(t *testing.T, cfg Config, start kgoopt.Offset) *fixture {
	f := &fixture{t: t, version: 13}
	cfg.MaxDecompressed = cmp.Or(cfg.MaxDecompressed, 1<<20)
	cfg.ReplicaRecheck = 30 * time.Second
	env := &Env{
		Config: cfg, Limits: new(SharedLimits), Budget: fetchbuf.NewBudget(1<<20, -1, nil), Pauses: new(subscription.Pauses),
		Origins: new(Origins), Totals: NewTotals(), Hooks: NewRecordHooks(nil, nil), Owner: f, Errors: f,
	}
	env.Limits.Set(Limits{Response: 1 << 20, Partition: 1 << 20})
	f.p = New(env, Key{Topic: "t"}, start)
	f.p.SetLeader(testLeader, 3)
	return f
}

func exactly(offset int64) kgoopt.Offset { return kgoopt.Offset{At: offset, Epoch: -1} }

func at(offset int64) kgo.EpochOffset { return kgo.EpochOffset{Epoch: -1, Offset: offset} }

func (f *fixture) Dispatch(p *State, ev Events) {
	f.events = append(f.events, ev)
	if ev.Reroute {
		p.Route()
	}
}

// eventsOf returns the events that a transition has dispatched first.
func (f *fixture) eventsOf(transition func()) Events {
	f.events = nil
	transition()
	if len(f.events) == 0 {
		return Events{}
	}
	return f.events[0]
}

func (f *fixture) TrimDecoded() {
	if trim := f.trim; trim != nil {
		f.trim = nil
		trim()
	}
}

func (f *fixture) Attach(*State, int32) Fetcher { return f }
func (f *fixture) Revoking(uncommitted bool)    { f.revoking = append(f.revoking, uncommitted) }
func (*fixture) GroupTopicID(string) topicid.ID { return topicid.None }

func (*fixture) Remove(*State)    {}
func (*fixture) Failing() bool    { return false }
func (f *fixture) Deferred() bool { return f.held }

func (*fixture) OutOfRoom() bool            { return false }
func (*fixture) Link(time.Time) Link        { return LinkUp }
func (*fixture) MarkerAccess() MarkerAccess { return MarkerAccess{} }

func (f *fixture) Park(_ Target, _ int16, replicaDeadline time.Time) Parking {
	if f.session == nil {
		return nil
	}
	f.session.parked = true
	f.session.deadline = replicaDeadline
	return f.session
}

func (*fixture) OutOfRange(Key, int64, int64, int64) error { return errOutOfRange }
func (*fixture) Truncation(Key, int64, int32) error        { return errTruncated }
func (*fixture) Batch(Key, int32, error) error             { return errBatch }
func (*fixture) NoProgress(Key, int64, int) error          { return errNoProgress }
func (*fixture) FetchVersion(_, _ int16) error             { return errVersion }
func (*fixture) Anomaly(Anomaly) error                     { return errAnomaly }

func (f *fixture) offer(now time.Time) (Target, OfferResult) {
	plan := fetchsched.NewPlan(now, fetchsched.AllPartitions, false)
	if f.p.cursor.Wait().LooksAhead() {
		plan, _ = new(fetchsched.Schedule).LookAheadPlan(&plan)
	}
	return f.p.Offer(f.p.Health().Source, now, &plan)
}

// fetchable reports whether a request at this time would have the partition.
func (f *fixture) fetchable() bool {
	_, result := f.offer(time.Now())
	return result == Selected
}

// backoff returns the time until the partition may be requested again.
func (f *fixture) backoff() time.Duration { return max(0, time.Until(f.p.cursor.BackoffUntil())) }

func (f *fixture) pause() {
	f.p.Pause(time.Now(), true)
	f.p.env.Pauses.SetTopics([]string{"t"}, true)
}

func (f *fixture) resume() bool {
	f.p.env.Pauses.SetTopics([]string{"t"}, false)
	return f.p.Resume()
}

// request returns the partition's part of the next Fetch.
func (f *fixture) request() Target {
	f.t.Helper()
	target, result := f.offer(latest(time.Now(), f.p.cursor.BackoffUntil()))
	require.Equal(f.t, Selected, result)
	return target
}

// respond applies a response. Its Target is the next request unless it is set, and changes may alter all fields.
func (f *fixture) respond(pr Response, changes ...func(*Response)) FetchResult {
	f.t.Helper()
	if pr.Target == nil {
		pr.Target = new(f.request())
	}
	lease, _ := f.p.env.Budget.Reserve(make(chan struct{}, 1), 1, 0)
	lease.Fill(0)
	defer lease.Release()
	pr.ResponseInfo = f.responseInfo(lease)
	for _, change := range changes {
		change(&pr)
	}
	return f.p.ApplyFetch(&pr)
}

func (f *fixture) responseInfo(lease *fetchbuf.Lease) *ResponseInfo {
	return &ResponseInfo{
		Version: f.version, Fetcher: f, Broker: f.p.Health().Source, Lease: lease, Received: time.Now(), MaxBytes: 1 << 20,
		AheadLimits: aheadLimits, KnownBrokers: map[int32]bool{0: true, testLeader: true, testFollower: true}, Scanner: new(pass.Scanner),
	}
}

// records returns a response with the first batches of a log that ends at end.
func records(end int64, log ...batchtest.Entry) Response {
	part := batchtest.Log(log).Partition(batchtest.Aborted(9, 0))
	part.LastStableOffset = end
	part.HighWatermark = end
	return Response{Part: part}
}

func failure(err *kerr.Error) Response {
	part := kmsg.NewFetchResponseTopicPartition()
	part.ErrorCode = err.Code
	return Response{Part: &part}
}

// redirect makes the leader name the follower as the read replica.
func (f *fixture) redirect() {
	f.t.Helper()
	f.respond(records(f.p.Health().Offset), func(pr *Response) { pr.Part.PreferredReadReplica = testFollower })
	f.p.Route()
	require.EqualValues(f.t, testFollower, f.p.Health().Source)
}

// requireError requires that the next poll returns an error. nil requires that it returns nothing.
func (f *fixture) requireError(want error) {
	f.t.Helper()
	polled, err := f.poll(1)
	require.ErrorIs(f.t, err, want)
	require.Empty(f.t, polled)
}

// fetch returns a log to the next request. Transactions of producer 9 are aborted.
func (f *fixture) fetch(log ...batchtest.Entry) {
	f.t.Helper()
	f.respond(records(batchtest.Log(log).End(), log...))
}

func (f *fixture) fail(err *kerr.Error) {
	f.t.Helper()
	f.respond(failure(err))
}

// omit leaves the partition out of an incremental response.
func (f *fixture) omit(lso, highWatermark int64) {
	f.t.Helper()
	part := kmsg.NewFetchResponseTopicPartition()
	part.LastStableOffset = lso
	part.HighWatermark = highWatermark
	f.respond(Response{Part: &part, Omitted: true})
}

// poll takes up to n records, or an error.
func (f *fixture) poll(n int) ([]*kgo.Record, error) {
	f.p.EndProcessing()
	var out Taken
	f.p.Take(Visit{Limit: &fetchbuf.Limit{Records: n, Bytes: 1 << 20}}, &out)
	return out.Fetched.Records, out.Fetched.Err
}

func (f *fixture) take(n int) []*kgo.Record {
	f.t.Helper()
	records, err := f.poll(n)
	require.NoError(f.t, err)
	require.Len(f.t, records, n)
	return records
}

func (f *fixture) lookups() Lookups {
	return f.p.NextLookups(time.Now().Add(time.Minute), new(backoff.Throttles))
}

// list completes the due offset reset. A search by timestamp finds the log start plus 1.
func (f *fixture) list(start, lso, highWatermark int64) {
	f.t.Helper()
	j := f.lookups().Reset
	require.NotNil(f.t, j)
	for q, offset := range map[QueryKind]int64{QueryStart: start, QueryEnd: lso, QueryHighWatermark: highWatermark, QueryTime: start + 1} {
		if j.Needs(q) {
			j.SetResult(q, ListedOffset{Offset: offset, Epoch: -1})
		}
	}
	f.p.ApplyReset(j)
}

// validate completes the due validation.
func (f *fixture) validate(result EpochEnd) {
	f.t.Helper()
	v := f.lookups().Validation
	require.NotNil(f.t, v)
	v.Result = result
	f.p.ApplyValidation(v)
}

func (f *fixture) position() int64 { return f.p.Snapshot().Position.Next }

// data returns a plain batch of leader epoch 3.
func data(first, last int64) batchtest.Batch { return batchtest.Data(first, last).LeaderEpoch(3) }

// aborted returns an aborted transaction whose marker is at last.
func aborted(first, last int64) batchtest.Entry {
	return batchtest.Raw(batchtest.Log{data(first, last-1).Txn(9), batchtest.Abort(last, 9).LeaderEpoch(3)}.Bytes())
}
