package jobtime

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (e *Estimate) queueLength() (jobs int) {
	for e.HasRoom(jobs) {
		jobs++
	}
	return jobs
}

func TestQueuesGrowWithTheEvidence(t *testing.T) {
	e := New(10 * time.Second)
	require.Equal(t, 3, e.queueLength())
	stuck := e
	stuck.EndCaution()
	require.Equal(t, 16, stuck.queueLength())

	e.Add(100*time.Millisecond, 0, 0)
	require.Equal(t, 4, e.queueLength(), "the quickest job finishes first")
	for range 100 {
		e.Add(100*time.Millisecond, 0, 0)
	}
	require.Equal(t, 100, e.queueLength())
	e.Add(time.Hour, 0, 0)
	require.Equal(t, 14, e.queueLength(), "one outlier")
}

const quick = 20 * time.Millisecond

// traffic feeds an estimate at a steady rate.
type traffic struct {
	Estimate
	perSecond int
	now       time.Duration
}

func (f *traffic) flow(seconds int, sample time.Duration) {
	for range seconds * f.perSecond {
		f.now += time.Second / time.Duration(f.perSecond)
		f.Add(sample, 0, f.now)
	}
}

// stall lets slow jobs end together.
func (f *traffic) stall(jobs int, d time.Duration) {
	f.now += d
	for range jobs {
		f.Add(d, jobs, f.now)
	}
}

func TestStallCountsOnlyForAFewSeconds(t *testing.T) {
	for _, before := range []int{0, 5, 600} {
		for _, perSecond := range []int{20, 100} {
			for jobs, d := range map[int]time.Duration{16: 8 * time.Second, 40: 2 * time.Second, 256: time.Minute} {
				f := traffic{Estimate: New(10 * time.Second), perSecond: perSecond}
				f.flow(before, quick)
				f.stall(jobs, d)
				f.flow(4, quick)
				require.Less(t, f.queueLength(), 150, "it may be a dip")
				f.flow(6, quick)
				require.InDelta(t, 500, f.queueLength(), 10, "%d jobs after %d s at %d a second", jobs, before, perSecond)
			}
		}
	}
}

func TestEachOfSeveralStallsIsForgotten(t *testing.T) {
	f := traffic{Estimate: New(10 * time.Second), perSecond: 20}
	for _, jobs := range []int{64, 64, stallJobs, 2 * longMemory, 16} {
		f.stall(jobs, 8*time.Second)
		f.flow(10, quick)
		require.InDelta(t, 500, f.queueLength(), 10, "%d jobs", jobs)
	}
}

func TestBurstOfOneSlowKeyIsNoStall(t *testing.T) {
	f := traffic{Estimate: New(10 * time.Second), perSecond: 2}
	f.flow(50, 500*time.Millisecond)
	f.flow(50, quick)
	require.InDelta(t, 39, f.queueLength(), 1)
}

func TestHistoryIsBoundedAtAnyRate(t *testing.T) {
	f := traffic{Estimate: New(10 * time.Second), perSecond: 100_000}
	f.flow(1, quick)
	require.LessOrEqual(t, len(f.history.jobs), 2*longMemory)
}

func TestSlowSpellIsForgottenWithItsLastJob(t *testing.T) {
	f := traffic{Estimate: New(10 * time.Second), perSecond: 20}
	f.flow(10, 3*time.Second)
	f.now += time.Second
	f.Add(3*time.Second, 0, f.now)
	f.flow(10, quick)
	require.InDelta(t, 500, f.queueLength(), 10)
}

func TestRareSlowJobsCountUntilManyOthersHaveEnded(t *testing.T) {
	for times, together := range map[int]int{1: 1, 3: 2} {
		f := traffic{Estimate: New(10 * time.Second), perSecond: 2}
		for range times {
			f.stall(together, 8*time.Second)
			f.flow(50*together, quick)
		}
		f.now += time.Hour
		f.flow(1, quick)
		require.InDelta(t, 100, f.queueLength(), 10)
		f.flow(longMemory/f.perSecond, quick)
		require.InDelta(t, 500, f.queueLength(), 10)
	}
}

func TestFewQuickJobsDoNotMakeTheOthersAStall(t *testing.T) {
	f := traffic{Estimate: New(10 * time.Second), perSecond: 1}
	f.flow(100, time.Second)
	f.flow(12, quick)
	require.Equal(t, 12, f.queueLength())
}
