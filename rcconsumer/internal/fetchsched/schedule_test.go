package fetchsched

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	ms  = time.Millisecond
	miB = 1 << 20
)

var (
	live    = Partition{Live: true}
	backlog = Partition{Backlog: true, BatchBytes: 10_000}
	full    = Partition{Backlog: true, Buffered: true, Full: true}
	// lookingAhead needs a marker beyond the LSO.
	lookingAhead = Partition{Live: true, LookAhead: true}
)

// fetcher takes the steps of the package comment.
type fetcher struct {
	Snapshot
	partitions []Partition
	parked     bool
	free       int64 // in the budget; 0 is unlimited
	schedule   Schedule
}

// decision has a wait, or else a request.
type decision struct {
	Request
	sent      bool
	lookAhead bool
	selected  []int
	wait      Wait
}

// newFetcher returns a fetcher with the default options.
func newFetcher(partitions ...Partition) *fetcher {
	return &fetcher{partitions: partitions, Snapshot: Snapshot{Now: time.Unix(1e9, 0), Fetchers: 1, Options: Options{
		MaxWait: 500 * ms, MinBytes: 1, MaxBytes: DefaultMaxBytes, PartitionBytes: miB, BufferBytes: 128 * miB, PrefetchFloor: MinPrefetchShare,
		TimeoutOverhead: 10 * time.Second, RetryBackoff: func(n int) time.Duration { return time.Duration(min(n-1, 5)) * 100 * ms },
	}}}
}

func (f *fetcher) step() (d decision) {
	f.schedule.Observe(f.Snapshot)
	admission, wait := f.schedule.Admit()
	if wait.For > 0 {
		return decision{wait: wait}
	}
	plan := f.schedule.NewPlan(admission.Scope, f.parked)
	d = f.offer(&plan)
	if lookAhead, due := f.schedule.LookAheadPlan(&plan); due {
		plan = lookAhead
		d = f.offer(&plan)
	}
	f.schedule.Planned(plan)
	if wait, delayed := f.schedule.Delay(); delayed {
		return decision{wait: wait}
	}
	d.Request = f.schedule.Shape(max(admission.Oversized, min(admission.Bytes, cmp.Or(f.free, admission.Bytes))))
	d.sent = true
	return d
}

// offer adds the partitions to an empty plan.
func (f *fetcher) offer(plan *Plan) (d decision) {
	for i, p := range f.partitions {
		if plan.Add(&p) {
			d.selected = append(d.selected, i)
		}
		if plan.Probe() {
			d.selected = []int{i}
			break
		}
	}
	d.lookAhead = plan.LookAhead()
	return d
}

func (f *fetcher) pass(d time.Duration) { f.Now = f.Now.Add(d) }

// next waits for the next request.
func (f *fetcher) next() decision {
	for range 10 {
		d := f.step()
		if d.sent {
			return d
		}
		f.pass(d.wait.For)
	}
	panic("no request")
}

func (f *fetcher) finish(d decision, took time.Duration, r Result) {
	r.SentAt = f.Now
	f.pass(took)
	r.EndedAt = f.Now
	f.schedule.Done(&d.Request, &r)
}

// respond gives each of the next requests its result at once.
func (f *fetcher) respond(results ...Result) {
	for _, r := range results {
		f.finish(f.next(), 0, r)
	}
}

// fill keeps the buffer full for a time in which the application polls.
func (f *fetcher) fill(d time.Duration) {
	f.Buffer = Buffer{Responses: 2, Bytes: 2 * miB, UnpolledBytes: miB}
	f.schedule.Observe(f.Snapshot)
	f.pass(d)
	f.PolledAt = f.Now
}

func (f *fetcher) interrupt(n int) {
	for range n {
		f.Changes.Add(f.Now, true)
	}
}

func (f *fetcher) fillWithBacklogs(r Result) {
	f.partitions = []Partition{backlog}
	f.respond(r)
	f.fill(0)
}

// stream lets n requests return records while the application does not poll.
func (f *fetcher) stream(n int) {
	for range n {
		f.finish(f.next(), ms, Result{Progressed: true})
		f.Busy = true
	}
}

func TestBusyHandler(t *testing.T) {
	for name, test := range map[string]struct {
		responses int
		then      func(*fetcher)
		want      Wait // zero for a request
	}{
		"a burst":          {8, func(*fetcher) {}, Wait{}},
		"a stream":         {9, func(*fetcher) {}, Wait{493 * ms, HandlerBusy, UntilDemand}},
		"a long one":       {100, func(*fetcher) {}, Wait{499 * ms, HandlerBusy, UntilDemand}},
		"a short max wait": {0, func(f *fetcher) { f.MaxWait = ms; f.stream(9) }, Wait{93 * ms, HandlerBusy, UntilDemand}},
		"a later burst":    {9, func(f *fetcher) { f.pass(time.Hour); f.stream(7) }, Wait{}},
		"a poll":           {9, func(f *fetcher) { f.Busy = false }, Wait{}},
		"a backlog":        {9, func(f *fetcher) { f.partitions = append(f.partitions, backlog) }, Wait{}},
		"an unknown end":   {9, func(f *fetcher) { f.partitions[0].EndUnknown = true }, Wait{}},
		"after a backlog":  {0, func(f *fetcher) { f.partitions[0] = backlog; f.stream(9); f.partitions[0] = live }, Wait{}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(live)
			f.stream(test.responses)
			test.then(f)
			d := f.step()
			require.Equal(t, test.want, d.wait)
			require.Equal(t, test.want == Wait{}, d.sent)
		})
	}
}

func TestWaits(t *testing.T) {
	failed, empty, records := Result{Outcome: Failed}, Result{}, Result{Progressed: true}
	for name, test := range map[string]struct {
		given func(*fetcher)
		want  Wait // zero for a request
	}{
		"records":               {func(f *fetcher) { f.respond(records) }, Wait{}},
		"an idle long poll":     {func(f *fetcher) { f.finish(f.next(), 250*ms, empty) }, Wait{}},
		"early empty responses": {func(f *fetcher) { f.respond(empty, empty, empty) }, Wait{20 * ms, EmptyBackoff, UntilTime}},
		"records between them":  {func(f *fetcher) { f.respond(empty, records, empty) }, Wait{5 * ms, EmptyBackoff, UntilTime}},
		"a failure":             {func(f *fetcher) { f.respond(failed) }, Wait{20 * ms, FailureBackoff, UntilRetry}},
		"three failures":        {func(f *fetcher) { f.respond(failed, failed, failed) }, Wait{200 * ms, FailureBackoff, UntilRetry}},
		"one after a cancel":    {func(f *fetcher) { f.respond(Result{Outcome: Failed, Cancelled: true}, failed) }, Wait{}},
		"a lost session":        {func(f *fetcher) { f.respond(Result{Outcome: SessionLost}) }, Wait{}},
		"a throttled error":     {func(f *fetcher) { f.respond(Result{Outcome: Rejected, Throttle: time.Hour}) }, Wait{time.Hour, Throttled, UntilTime}},
		"a quota":               {func(f *fetcher) { f.respond(Result{QuotaPause: 90 * ms}) }, Wait{90 * ms, QuotaUsedUp, UntilTime}},
		"a change":              {func(f *fetcher) { f.interrupt(1) }, Wait{ms, Linger, UntilTime}},
		"only backlogs":         {func(f *fetcher) { f.fillWithBacklogs(records); f.pass(40 * ms) }, Wait{500 * ms, ResponseUnpolled, UntilWakeup}},
		"an unpolled response":  {func(f *fetcher) { f.fill(10 * ms) }, Wait{30 * ms, ResponseUnpolled, UntilWakeup}},
		"a distant broker":      {func(f *fetcher) { f.fill(0); f.finish(f.next(), 70*ms, empty) }, Wait{210 * ms, ResponseUnpolled, UntilWakeup}},
		"a pause":               {func(f *fetcher) { f.fill(0); f.Buffer.AnyPaused = true }, Wait{}},
		"FetchMaxBytes":         {func(f *fetcher) { f.Buffer = Buffer{Responses: 2, Bytes: 50 * miB} }, Wait{40 * ms, MaxBytesBuffered, UntilWakeup}},
		"PrefetchBytes":         {func(f *fetcher) { f.PrefetchBytes = miB; f.Buffer.Bytes = miB }, Wait{40 * ms, PrefetchBuffered, UntilWakeup}},
		"only paused records":   {func(f *fetcher) { f.PrefetchBytes = 1; f.Buffer = Buffer{Bytes: miB, OnlyPaused: true} }, Wait{}},
		"a full live buffer":    {func(f *fetcher) { f.fill(time.Second); f.Buffer.LiveBytes = miB }, Wait{500 * ms, LiveBuffered, UntilWakeup}},
		"an empty live poll":    {func(f *fetcher) { f.fill(time.Second); f.respond(empty) }, Wait{250 * ms, ResponseUnpolled, UntilWakeup}},
		"many polls":            {func(f *fetcher) { f.respond(records); f.fill(0); f.Polls = 256 }, Wait{2 * ms, ResponseUnpolled, UntilWakeup}},
		"a displaced partition": {func(f *fetcher) { f.respond(Result{Progressed: true, Displaced: true}); f.fill(0) }, Wait{}},
		"beside a full one":     {func(f *fetcher) { f.partitions[0] = full; f.respond(empty) }, Wait{5 * ms, PartitionFull, UntilWakeup}},
		"which has room again":  {func(f *fetcher) { f.partitions[0] = full; f.respond(empty); f.partitions[0] = backlog }, Wait{}},
		"and is then empty": {func(f *fetcher) {
			f.partitions[0] = full
			f.respond(empty, empty, empty)
			f.partitions[0] = live
			f.respond(empty)
		}, Wait{5 * ms, EmptyBackoff, UntilTime}},
		"no partitions":       {func(f *fetcher) { f.partitions = nil }, Wait{time.Hour, NoPartitions, UntilPartition}},
		"only parked ones":    {func(f *fetcher) { f.partitions = nil; f.parked = true }, Wait{}},
		"only one in backoff": {func(f *fetcher) { f.partitions = []Partition{{BackoffUntil: f.Now.Add(ms)}} }, Wait{ms, PartitionBackoff, UntilWakeup}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(backlog, live)
			test.given(f)
			d := f.step()
			require.Equal(t, test.want, d.wait)
			require.Equal(t, test.want == Wait{}, d.sent)
		})
	}
}

func TestSelectedPartitions(t *testing.T) {
	f := newFetcher(backlog, live, full, Partition{Live: true, Buffered: true})
	f.partitions = append(f.partitions, Partition{Live: true, BackoffUntil: f.Now.Add(time.Hour)})
	require.Equal(t, []int{0, 1, 3}, f.next().selected)
	f.fill(0)
	require.Equal(t, []int{1}, f.next().selected)
}

func TestProbesTakeTurnsWithTheOtherPartitions(t *testing.T) {
	for name, test := range map[string]struct {
		first, probed Partition
		bufferFull    bool
		between       []int
	}{
		"beside a backlog":       {backlog, Partition{Probe: true}, false, []int{0, 1, 2}},
		"beside idle partitions": {live, Partition{Probe: true}, false, []int{0, 1, 2}},
		"of a live partition":    {backlog, Partition{Probe: true, Live: true}, false, []int{0, 1, 2}},
		"with a full buffer":     {backlog, Partition{Probe: true, Live: true}, true, []int{1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(test.first, test.probed, live)
			if test.bufferFull {
				f.fill(time.Second)
			}
			for range 3 {
				for _, want := range [][]int{{1}, {1}, test.between} {
					d := f.step()
					require.Equal(t, want, d.selected)
					require.Zero(t, d.MaxWait.Value)
					require.False(t, f.schedule.plan.Idle())
					f.finish(d, maxProbing/2, Result{Progressed: len(want) == 1})
				}
			}
		})
	}
}

func TestMaxWait(t *testing.T) {
	for name, test := range map[string]struct {
		given func(*fetcher)
		want  time.Duration
		why   Reason
	}{
		"idle":                  {func(*fetcher) {}, 5 * time.Second, LongestPoll},
		"a probe":               {func(f *fetcher) { f.partitions[0].Probe = true }, 0, Probing},
		"a new start offset":    {func(f *fetcher) { f.partitions[0].ResponseAwaited = true }, 0, Confirming},
		"after a busy handler":  {func(f *fetcher) { f.Deferred = true }, 20 * ms, Confirming},
		"a full partition":      {func(f *fetcher) { f.partitions[0] = full }, 0, PartitionFull},
		"an oversized response": {func(f *fetcher) { f.respond(Result{Oversized: 60 * miB}) }, 0, AfterOversized},
		"a live check":          {func(f *fetcher) { f.respond(Result{Displaced: true}) }, 0, CheckingLive},
		"a slow application":    {func(f *fetcher) { f.fill(300 * ms) }, 150 * ms, OnlyLive},
		"which stops polling":   {func(f *fetcher) { f.fill(300 * ms); f.pass(time.Hour) }, 150 * ms, OnlyLive},
		"a very slow one":       {func(f *fetcher) { f.fill(time.Hour) }, 500 * ms, OnlyLive},
		"a backoff":             {func(f *fetcher) { f.partitions[0].BackoffUntil = f.Now.Add(ms) }, 500 * ms, PartitionBackoff},
		"read-ahead":            {func(f *fetcher) { f.ReadAhead.Running = true }, 100 * ms, ReadingAhead},
		"two interrupts":        {func(f *fetcher) { f.interrupt(2) }, 5 * time.Second, LongestPoll},
		"three":                 {func(f *fetcher) { f.interrupt(3) }, 20 * ms, Changing},
		"a second later":        {func(f *fetcher) { f.interrupt(3); f.pass(time.Second) }, 5 * time.Second, LongestPoll},
		"in two series":         {func(f *fetcher) { f.interrupt(2); f.pass(time.Second); f.interrupt(2) }, 5 * time.Second, LongestPoll},
		"one while lingering":   {func(f *fetcher) { f.interrupt(1); f.step(); f.interrupt(1) }, 20 * ms, Changing},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(live, live)
			f.MaxWait = time.Hour
			test.given(f)
			d := f.next()
			require.Equal(t, Limit[time.Duration]{test.want, test.why}, d.MaxWait)
			require.Equal(t, test.want > 20*ms, d.Interruptible)
		})
	}
}

func TestAPollThatEndsBeforeAReconnectIsNotInterruptible(t *testing.T) {
	for roundTrip, want := range map[time.Duration]bool{20 * ms: true, 100 * ms: false} {
		f := newFetcher(live)
		f.ReadAhead.Running = true
		f.RoundTrip = roundTrip
		require.Equal(t, want, f.next().Interruptible, roundTrip)
	}
}

func TestSizes(t *testing.T) {
	for name, test := range map[string]struct {
		given               func(*fetcher)
		response, partition int64
		why                 Reason
	}{
		"the defaults":        {func(*fetcher) {}, 50 * miB, miB, OptionMaxBytes},
		"three brokers":       {func(f *fetcher) { f.Fetchers = 3 }, 32 * miB, miB, BufferShare},
		"and read-ahead":      {func(f *fetcher) { f.Fetchers = 3; f.ReadAhead.Anywhere = true }, 16 * miB, miB, BufferShare},
		"little is free":      {func(f *fetcher) { f.free = 1000 }, 1000, 1000, BudgetLeft},
		"PrefetchBytes":       {func(f *fetcher) { f.PrefetchBytes = 1_200_000 }, 600_000, 600_000, PrefetchShare},
		"and a slow handler":  {func(f *fetcher) { f.PrefetchBytes = 1_200_000; f.fill(40 * ms); f.Buffer = Buffer{} }, 600_000, 200_000, PrefetchShare},
		"a tiny one":          {func(f *fetcher) { f.PrefetchBytes = 1 }, 192 << 10, 192 << 10, PrefetchShare},
		"a timeout":           {func(f *fetcher) { f.respond(Result{Outcome: TimedOut}) }, miB, miB, AfterTimeout},
		"an eviction":         {func(f *fetcher) { f.Buffer.PartitionShare = 300_000 }, 50 * miB, 300_000, OptionMaxBytes},
		"and large batches":   {func(f *fetcher) { f.Buffer.PartitionShare = 1000; f.partitions[0].BatchBytes = 400_000 }, 50 * miB, 500_000, OptionMaxBytes},
		"a full buffer":       {func(f *fetcher) { f.fill(0) }, miB, miB, OnlyLive},
		"a quota":             {func(f *fetcher) { f.ReadAhead.QuotaBytes = 1000 }, 1000, miB, QuotaUsedUp},
		"a distant link":      {func(f *fetcher) { f.ReadAhead.LinkBytes = miB }, miB, miB, MeasuringLink},
		"with two backlogs":   {func(f *fetcher) { f.ReadAhead.LinkBytes = miB; f.partitions[0] = live }, 50 * miB, miB, OptionMaxBytes},
		"with a chosen limit": {func(f *fetcher) { f.ReadAhead.LinkBytes = miB; f.MaxBytes = 9 * miB }, 9 * miB, miB, OptionMaxBytes},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(backlog, backlog, backlog, live)
			test.given(f)
			d := f.next()
			require.Equal(t, Limit[int64]{test.response, test.why}, d.MaxBytes)
			require.Equal(t, test.partition, d.PartitionBytes.Value)
		})
	}
}

func TestDiscardedResponseIsReservedUntilItArrives(t *testing.T) {
	f := newFetcher(backlog)
	f.respond(Result{Outcome: Discarded, Oversized: 60 * miB}, Result{Outcome: Failed})
	f.next()
	admission, _ := f.schedule.Admit()
	require.EqualValues(t, 60*miB, admission.Oversized)
	f.respond(Result{Progressed: true})
	admission, _ = f.schedule.Admit()
	require.Zero(t, admission.Oversized)
}

func TestLimitOfAPartitionIsWithinThatOfTheRequest(t *testing.T) {
	var req Request
	req.MaxBytes.Value = 100 // as while a quota is used up
	req.PartitionBytes.Value = 1000
	req.EarnedBytes = 2000
	require.EqualValues(t, 100, req.LimitOf(2000))
}

func TestBacklogsOfARequest(t *testing.T) {
	const backlogs = 1000
	filled := Result{Progressed: true, Bytes: DefaultMaxBytes, WithRecords: 10}
	for name, test := range map[string]struct {
		after      Result
		prefersLag bool
		last       Partition
		want       int
	}{
		"after a response with room":      {after: Result{Progressed: true, Bytes: 1000, WithRecords: 10}, last: backlog, want: backlogs + 1},
		"after a few have filled it":      {after: filled, last: backlog, want: minPlainBacklogs},
		"after many have filled it":       {after: Result{Progressed: true, Bytes: DefaultMaxBytes, WithRecords: 300}, last: backlog, want: 600},
		"and a live partition":            {after: filled, last: live, want: minPlainBacklogs + 1},
		"and one that waits for a marker": {after: filled, last: Partition{Backlog: true, Waits: true}, want: minPlainBacklogs + 1},
		"with ConsumePreferringLagFn":     {after: filled, prefersLag: true, last: backlog, want: backlogs + 1},
	} {
		f := newFetcher(append(slices.Repeat([]Partition{backlog}, backlogs), test.last)...)
		f.PrefersLag = test.prefersLag
		f.respond(test.after)
		require.Len(t, f.next().selected, test.want, name)
	}
}
