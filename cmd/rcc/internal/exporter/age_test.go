package exporter

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/cmd/rcc/internal/lag"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

const day = 24 * time.Hour

// stamped returns a batch whose timestamps are ahead of the current time by d.
func stamped(b kafkatest.Batch, d time.Duration) kafkatest.Batch {
	b.Timestamp = time.Now().Add(d).UnixMilli()
	return b
}

func withoutTimestamp() kafkatest.Batch {
	b := batchOf(1, 1)
	b.Timestamp = -1
	return b
}

func TestRecordWithoutATimestampIsNotOld(t *testing.T) {
	for name, tt := range map[string]struct {
		ahead  []time.Duration // of each record's timestamp; -1 for none
		commit int64
	}{
		"alone":                {[]time.Duration{-1}, 0},
		"after an old record":  {[]time.Duration{-day, -1}, 1},
		"before a new record":  {[]time.Duration{-1, 0}, 0},
		"between old and new":  {[]time.Duration{-day, -1, 0}, 1},
		"before a future time": {[]time.Duration{-1, day}, 0},
	} {
		for _, classify := range []lag.Limit{-1, lag.DefaultClassify} {
			t.Run(fmt.Sprint(name, ", classify ", classify), func(t *testing.T) {
				withFixture(t, options{classify: classify}, func(t *testing.T, f *fixture) {
					written := time.Now()
					for _, ahead := range tt.ahead {
						batch := stamped(batchOf(1, 1), ahead)
						if ahead == -1 {
							batch = withoutTimestamp()
						}
						f.cluster.Produce(t, "audit", 0, batch)
					}
					f.commitAudit("g", 0, tt.commit)
					for i := range 4 {
						s, _ := f.after(30 * time.Second)
						require.LessOrEqual(t, s[auditSeconds], time.Since(written).Seconds())
						require.GreaterOrEqual(t, s[auditSeconds], float64(30*i))
					}
				})
			})
		}
	}
}

// Partition 0 has no timestamp. The commit of partition 1 is inside a batch that is a day old.
func TestRealLookupsByTimeDateOnlyRecordsWithTimestamps(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	prefix, topic, began := kafkatest.Name(t), c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), time.Now()
	c.Produce(t, topic, 0, withoutTimestamp())
	c.Produce(t, topic, 1, stamped(batchOf(100, 1), -day))
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, 0, -1)
	offsets.AddOffset(topic, 1, 50, -1)
	require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), prefix+"-g", offsets))
	ages := fmt.Sprint("group_readable_lag_seconds ", prefix, "-g ", topic)
	for _, classify := range []lag.Limit{-1, lag.DefaultClassify} {
		f := realFixture(t, c, prefix, topic, classify)
		for range 3 {
			s := f.next()
			require.Len(t, s.with(ages), 2)
			require.LessOrEqual(t, s[ages+" 0"], secondsSince(began))
			require.InDelta(t, day.Seconds(), s[ages+" 1"], secondsSince(began)+1)
			require.Zero(t, s["exporter_errors_total"])
		}
	}
}

// Each batch is larger than a search's first response.
func TestAgeOutlastsACommitThatMovesALittle(t *testing.T) {
	dayOld := func() kafkatest.Batch { return stamped(batchOf(20, 300), -day) }
	future := func() kafkatest.Batch { return stamped(batchOf(20, 300), day) }
	for name, tt := range map[string]struct {
		log           []func() kafkatest.Batch
		commits       []int64
		exporterFirst bool
	}{
		"in order":                  {[]func() kafkatest.Batch{dayOld, dayOld}, []int64{0, 1, 2, 21, 39}, false},
		"old event times":           {[]func() kafkatest.Batch{dayOld, dayOld}, []int64{0, 1, 2, 21, 39}, true},
		"after a future timestamp":  {[]func() kafkatest.Batch{future, dayOld}, []int64{20, 21, 22, 23}, false},
		"through future timestamps": {[]func() kafkatest.Batch{dayOld, future, future, dayOld}, []int64{19, 20, 20, 41, 60, 61}, false},
		"through a missing one":     {[]func() kafkatest.Batch{dayOld, withoutTimestamp, dayOld}, []int64{19, 20, 20, 20, 21}, false},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, options{}, func(t *testing.T, f *fixture) {
				f.commitAudit("g", 0, tt.commits[0])
				if tt.exporterFirst {
					f.next()
				}
				for _, batch := range tt.log {
					f.cluster.Produce(t, "audit", 0, batch())
				}
				f.after(30 * time.Second)
				for _, commit := range append(tt.commits[:1:1], tt.commits...) {
					f.commitAudit("g", 0, commit)
					s, _ := f.after(30 * time.Second)
					require.InDelta(t, day.Seconds(), s[auditSeconds], 400, "commit %d", commit)
				}
			})
		})
	}
}

// No record after the commit is close in time, and a lookup by time finds only a burst's first record.
func TestNewExporterDatesACommitInsideABurst(t *testing.T) {
	for name, tt := range map[string]struct {
		options
		busy      bool
		settlesIn int // collections
	}{
		"quiet":                 {},
		"busy":                  {busy: true},
		"quiet, --classify off": {options: options{classify: -1}},
		"busy, --classify off":  {options{classify: -1}, true, 2},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, tt.options, func(t *testing.T, f *fixture) {
				f.cluster.Produce(t, "audit", 0, batchOf(500, 1))
				time.Sleep(time.Hour)
				for i := range 5 {
					if tt.busy {
						f.cluster.Produce(t, "audit", 0, batchOf(1, 1))
					}
					f.commitAudit("g", 0, int64(50+i))
					s, _ := f.after(time.Second)
					if i >= tt.settlesIn {
						require.InDelta(t, 3600, s[auditSeconds], 10, "collection %d", i)
					}
				}
			})
		})
	}
}

// agedRecord is a record of TestAgesFollowTheModel. stampedAt is zero without a timestamp.
type agedRecord struct{ writtenAt, stampedAt time.Time }

func (r agedRecord) dated() bool {
	return !r.stampedAt.IsZero() && !r.stampedAt.After(r.writtenAt.Add(time.Minute))
}

func secondsSince(t time.Time) float64 { return time.Since(t).Seconds() }

// ageBounds returns the least and the greatest age that can be called true for the first of the unread
// records, and the greatest that the log proves in both senses: by timestamp, and since it was written.
func ageBounds(unread []agedRecord) (least, greatest, provable float64) {
	first := unread[0]
	written := secondsSince(first.writtenAt)
	if first.dated() {
		least = min(written, secondsSince(first.stampedAt))
		return least, max(written, secondsSince(first.stampedAt)), least
	}
	greatest = written
	for _, r := range unread { // it was written before all of them
		if !r.stampedAt.IsZero() {
			greatest = max(greatest, secondsSince(r.stampedAt))
		}
	}
	for _, r := range unread {
		if !r.stampedAt.IsZero() && time.Until(r.stampedAt) < time.Hour {
			provable = min(written, secondsSince(r.stampedAt))
			break
		}
	}
	if !first.stampedAt.IsZero() && time.Until(first.stampedAt) <= time.Minute { // a new exporter cannot tell that it was in the future
		return secondsSince(first.stampedAt), greatest, provable
	}
	return written, greatest, provable
}

// The log of each run has some of these: timestamps that are missing, far or a little in the future, or old.
func TestAgesFollowTheModel(t *testing.T) {
	const history, collections, slack = 40, 25, 2 // slack is in seconds
	coverage := testseed.NewCoverage(t, map[string]int{"a proved age is kept": 5})
	for _, seed := range testseed.Series(t, 10**modelSeeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c, rng := coverage.NewCase(), rand.New(rand.NewPCG(seed, 2))
			o := options{classify: []lag.Limit{-1, lag.DefaultClassify, lag.DefaultClassify}[rng.IntN(3)]}
			skews := slices.DeleteFunc([]time.Duration{-1, -1, 1000 * time.Hour, 20 * time.Minute, -3 * time.Hour}, func(time.Duration) bool { return rng.IntN(2) == 0 })
			skews = append(skews, make([]time.Duration, 1+rng.IntN(12))...)
			withFixture(t, o, func(t *testing.T, f *fixture) {
				var log []agedRecord
				write := func() {
					skew := skews[rng.IntN(len(skews))]
					batch, record := stamped(batchOf(1+rng.IntN(5), 1), skew), agedRecord{time.Now(), time.Now().Add(skew)}
					if skew == -1 {
						batch = withoutTimestamp()
						record.stampedAt = time.Time{}
					}
					f.cluster.Produce(t, "audit", 0, batch)
					log = append(log, slices.Repeat([]agedRecord{record}, len(batch.Records))...)
				}
				for range history {
					write()
					time.Sleep([]time.Duration{time.Second, time.Minute, 10 * time.Minute}[rng.IntN(3)])
				}
				var previous [3]float64
				commits := [len(previous)]int{rng.IntN(len(log)), rng.IntN(len(log)), len(log) - 1}
				restartAt := rng.IntN(collections)
				for i := range collections {
					if rng.IntN(2) == 0 {
						write()
					}
					for g := range commits {
						commits[g] = min(len(log)-1, commits[g]+rng.IntN(3))
						f.commitAudit(fmt.Sprint("g", g), 0, int64(commits[g]))
					}
					if i == restartAt {
						f.connect(f.groupLag.Leaders.Kgo)
						clear(previous[:])
					}
					s, _ := f.after(modelInterval)
					for g, commit := range commits {
						labels := fmt.Sprint(" g", g, " audit 0")
						age, tolerance := s["group_readable_lag_seconds"+labels], s["group_readable_lag_error_seconds"+labels]
						least, greatest, provable := ageBounds(log[commit:])
						state := fmt.Sprintf("collection %d, %+v: %v", i, log[commit], s.with(labels))
						require.LessOrEqual(t, age, greatest+slack, state)
						require.GreaterOrEqual(t, age+tolerance+slack, least, state)
						if c.Applies("a proved age is kept", math.IsInf(tolerance, 1) && o.classify > 0) {
							kept := min(previous[g], provable)
							require.GreaterOrEqual(t, age+slack, min(kept/1.1, kept-30), "it was %v; %s", previous[g], state)
						}
						previous[g] = age
					}
				}
			})
		})
	}
}
