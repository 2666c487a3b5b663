package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/subscription"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

const testLeader = 1

var errOutOfRange, errTruncated = errors.New("out of range"), errors.New("truncated")

// fixture is the owner, the fetcher and the broker of one partition, whose leader has epoch 3.
type fixture struct {
	Errors // the others are not expected
	t      *testing.T
	p      *State
	events []Events
	// revoking has the arguments of Revoking.
	revoking []bool
}

func newFixture(t *testing.T, cfg Config, start kgoopt.Offset) *fixture {
	f := &fixture{t: t}
	cfg.MaxDecompressed = 1 << 20
	env := &Env{
		Config: cfg, Limits: new(SharedLimits), Budget: fetchbuf.NewBudget(1<<20, -1), Pauses: new(subscription.Pauses),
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

func (*fixture) TrimDecoded()                   {}
func (f *fixture) Attach(*State, int32) Fetcher { return f }
func (f *fixture) Revoking(uncommitted bool)    { f.revoking = append(f.revoking, uncommitted) }
func (*fixture) GroupTopicID(string) topicid.ID { return topicid.None }

func (*fixture) Remove(*State)                         {}
func (*fixture) Park(Target, int16, time.Time) Parking { return nil }
func (*fixture) Held() bool                            { return false }

func (*fixture) OutOfRange(Key, int64, int64, int64) error { return errOutOfRange }
func (*fixture) Truncation(Key, int64, int32) error        { return errTruncated }

// request returns the partition's part of the next Fetch.
func (f *fixture) request() Target {
	f.t.Helper()
	later := time.Now().Add(time.Minute) // after any backoff
	plan := fetchsched.NewPlan(later, fetchsched.AllPartitions, false)
	target, result := f.p.Offer(f.p.Snapshot().Leader, later, &plan)
	require.Equal(f.t, Selected, result)
	return target
}

func (f *fixture) respond(pr Response) {
	lease, _ := f.p.env.Budget.Reserve(make(chan struct{}, 1), 1, 0)
	lease.Fill(0)
	defer lease.Release()
	pr.ResponseInfo = &ResponseInfo{Version: 13, Fetcher: f, Broker: testLeader, Lease: lease, Received: time.Now(), Scanner: new(pass.Scanner)}
	f.p.ApplyFetch(&pr)
}

// fetch returns a log to the next request. Transactions of producer 9 are aborted.
func (f *fixture) fetch(log ...batchtest.Entry) {
	f.t.Helper()
	f.respond(Response{Target: new(f.request()), Part: batchtest.Log(log).Partition(batchtest.Aborted(9, 0))})
}

func (f *fixture) fail(err *kerr.Error) {
	f.t.Helper()
	part := kmsg.NewFetchResponseTopicPartition()
	part.ErrorCode = err.Code
	f.respond(Response{Target: new(f.request()), Part: &part})
}

// omit leaves the partition out of an incremental response.
func (f *fixture) omit(lso, highWatermark int64) {
	f.t.Helper()
	part := kmsg.NewFetchResponseTopicPartition()
	part.LastStableOffset = lso
	part.HighWatermark = highWatermark
	f.respond(Response{Target: new(f.request()), Part: &part, Omitted: true})
}

// poll takes up to n records, or an error.
func (f *fixture) poll(n int) ([]*kgo.Record, error) {
	f.p.EndProcessing()
	var out Taken
	f.p.Take(Turn{Limit: &fetchbuf.Limit{Records: n, Bytes: 1 << 20}}, &out)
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
