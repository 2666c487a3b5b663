package exporter

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// batchOf returns a batch of n records with values of the given size.
func batchOf(n, size int) kafkatest.Batch {
	return kafkatest.Values(slices.Repeat([]string{strings.Repeat("v", size)}, n)...)
}

func (f *fixture) commitAudit(group string, partition int32, offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("audit", partition, offset, -1)
	require.NoError(f.t, f.cluster.Admin().CommitAllOffsets(f.t.Context(), group, offsets))
}

// after waits for d and collects. It also returns the bytes that the collection has read.
func (f *fixture) after(d time.Duration) (s series, fetched float64) {
	before := f.scrape()["exporter_fetched_bytes_total"]
	time.Sleep(d)
	s = f.next()
	return s, s["exporter_fetched_bytes_total"] - before
}

func (f *fixture) writeAborted(batches, records int) {
	producer := f.cluster.Producer(f.t, kafkatest.ProducerConfig{TransactionalID: "aborting"})
	for range batches {
		producer.Produce(f.t, "audit", 0, batchOf(records, 1))
	}
	producer.Abort(f.t)
}

const (
	auditRecords = "group_readable_lag_records g audit 0"
	auditSeconds = "group_readable_lag_seconds g audit 0"
	auditError   = "group_readable_lag_error_seconds g audit 0"
)

func TestBusyTopicIsReadOnlyBehindACommitThatStandsStill(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		const records = 100
		write := func() { f.cluster.Produce(t, "audit", 0, batchOf(records, 1000)) }
		write()
		f.commitAudit("g", 0, records)
		f.next()
		write()
		for i := range int64(5) { // the group is always one batch behind
			f.commitAudit("g", 0, (i+1)*records)
			s, fetched := f.after(30 * time.Second)
			require.Zero(t, fetched)
			require.InDelta(t, records, s[auditRecords], 0)
			require.GreaterOrEqual(t, s[auditSeconds]+s[auditError], 29.0)
			require.Less(t, s[auditSeconds]+s[auditError], 31.0)
			write()
		}

		s, fetched := f.after(30 * time.Second) // it has stopped
		require.InDelta(t, records*1000, fetched, 5000)
		require.InDelta(t, 60, s[auditSeconds], 1)
		require.NotContains(t, s, auditError)
		write()
		s, fetched = f.after(30 * time.Second)
		require.Zero(t, fetched, "a write does not end what the search has shown")
		require.InDelta(t, 90, s[auditSeconds], 1)
	})
}

func TestSearchResumesUntilTheLagIsZero(t *testing.T) {
	withFixture(t, options{classify: 100}, func(t *testing.T, f *fixture) {
		f.writeAborted(10, 50)
		f.commitAudit("g", 0, 0)
		for range 2 { // 100 and 200 offsets
			s, _ := f.after(time.Minute)
			require.InDelta(t, 501, s[auditRecords], 0)
		}
		s, _ := f.after(time.Minute)
		require.Equal(t, series{auditRecords: 0, auditSeconds: 0}, s.with("readable_lag").with(" g "))
	})
}

func TestStalledGroupHasAnAgeWhateverHidesItsRecord(t *testing.T) {
	for name, tt := range map[string]struct {
		options
		before  func(*fixture)
		atStart bool // timestamps show the age in the first collection
	}{
		"many aborted records": {options{classify: 10}, func(f *fixture) { f.writeAborted(10, 100) }, true},
		"--classify off":       {options{classify: -1}, func(*fixture) {}, true},
		"a future timestamp": {options{}, func(f *fixture) {
			future := batchOf(1, 1)
			future.Timestamp = time.Now().Add(24 * time.Hour).UnixMilli()
			f.cluster.Produce(f.t, "audit", 0, future)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, tt.options, func(t *testing.T, f *fixture) {
				tt.before(f)
				f.cluster.Produce(t, "audit", 0, batchOf(1, 1))
				f.commitAudit("g", 0, 0)
				s, _ := f.after(time.Hour)
				require.Equal(t, tt.atStart, s[auditSeconds] > 300, s[auditSeconds])
				require.True(t, math.IsInf(s[auditError], 1))
				s, _ = f.after(301 * time.Second)
				require.Greater(t, s[auditSeconds], 300.0)
			})
		})
	}
}

// One age below the alert's threshold would end the alert, so this holds from the first collection.
func TestNewExporterEstimatesTheAgeOfAMovingCommit(t *testing.T) {
	kafkatest.Slow(t)
	const step, stepsPerCollection = 10 * time.Second, 3
	for name, tt := range map[string]struct {
		behind          []int64 // steps, for each group
		openTransaction bool
		settlesIn       int // collections
	}{
		"one group":      {behind: []int64{40}},
		"hours behind":   {behind: []int64{1200}},
		"above the LSO":  {behind: []int64{40}, openTransaction: true},
		"several groups": {behind: []int64{25, 60, 110}, settlesIn: 2},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, options{}, func(t *testing.T, f *fixture) {
				if tt.openTransaction {
					f.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: "open", Timeout: 15 * time.Minute}).Produce(t, "audit", 0, batchOf(1, 1))
				}
				var end int64
				write := func(steps int64) {
					for range steps {
						time.Sleep(step)
						end = f.cluster.Produce(t, "audit", 0, batchOf(1, 1)) + 1
					}
				}
				write(slices.Max(tt.behind) + 5)
				var probes atomic.Int32
				f.cluster.Fake().ControlKey(kmsg.ListOffsets.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
					if isByTime(req) {
						probes.Add(1)
					}
					return nil, nil, false
				})
				for i := range 12 {
					for g, behind := range tt.behind {
						f.commitAudit(fmt.Sprint("g", g), 0, end-1-behind)
					}
					s := f.next()
					require.LessOrEqual(t, probes.Swap(0), int32(9))
					for g, behind := range tt.behind {
						age := (time.Duration(behind) * step).Seconds()
						estimate := s[fmt.Sprint("group_readable_lag_seconds g", g, " audit 0")]
						require.LessOrEqual(t, estimate, age+5)
						if i >= tt.settlesIn {
							require.GreaterOrEqual(t, estimate, age-max(age/10, 30), "collection %d", i)
						}
					}
					write(stepsPerCollection)
				}
				require.Zero(t, f.scrape()["exporter_errors_total"])
			})
		})
	}
}

func isByTime(req kmsg.Request) bool {
	return req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0].Timestamp >= 0
}

func TestFailedLookupByTimeIsLoggedOnce(t *testing.T) {
	withFixture(t, options{classify: -1}, func(t *testing.T, f *fixture) {
		var fails atomic.Bool
		fails.Store(true)
		f.cluster.Fake().Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.ListOffsets}, Err: kerr.UnknownServerError, Count: -1,
			When: func(req kmsg.Request) bool { return fails.Load() && isByTime(req) },
		})
		f.after(time.Hour)
		s, _ := f.after(time.Minute)
		require.Regexp(t, "^[^\n]*lookup by time failed: orders/0: ListOffsets: UNKNOWN_SERVER_ERROR[^\n]*\n$", f.log.String())
		require.InDelta(t, 2, s["exporter_errors_total"], 0)
		require.Zero(t, s["exporter_unknown_rows"])
		require.Less(t, s["exporter_last_collection_duration_seconds"], 10.0, "a partition that has failed gets no further lookup")

		fails.Store(false)
		require.Greater(t, f.next()["group_readable_lag_seconds billing orders 1"], 3000.0)
		require.Contains(t, f.log.String(), "known again")
	})
}

func TestReadsTakeTurnsWithinTheBudget(t *testing.T) {
	const batchBytes, groups = 100_000, 12
	withFixture(t, options{readBudget: 0.25}, func(t *testing.T, f *fixture) {
		for i := range groups {
			partition := int32(i % 2)
			base := f.cluster.Produce(t, "audit", partition, batchOf(100, batchBytes/100))
			f.commitAudit(string(rune('a'+i)), partition, base)
		}
		var s series
		for i := range groups / 2 {
			var fetched float64
			s, fetched = f.after(time.Minute)
			require.Less(t, fetched, 250_000+1.05*batchBytes)
			require.Equal(t, i == 0, len(s.with("lag_error_seconds")) > groups/2+2, "collection %d: %v", i, s.with("lag_error"))
			require.Len(t, s.with("lag_seconds").with("audit"), groups, "a row that waits has an estimate")
		}
		require.Empty(t, s.with("lag_error_seconds"))
		require.Zero(t, s["exporter_deferred_reads"])
	})
}

func TestPartitionWithoutACommit(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		f.cluster.Produce(t, "audit", 0, batchOf(100, 1))
		f.cluster.Produce(t, "audit", 1, batchOf(100, 1))
		f.commitAudit("self-assigned", 0, 100)
		assigned := make(chan struct{})
		f.cluster.Client(t, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("audit"), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()),
			kgo.DisableAutoCommit(), kgo.HeartbeatInterval(15*time.Second),
			kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { close(assigned) }))
		<-assigned

		s, _ := f.after(10 * time.Minute)
		require.Equal(t, series{
			"group_no_commit_records g audit 0": 100, "group_no_commit_records g audit 1": 100, "group_no_commit_records self-assigned audit 1": 100,
		}, s.with("no_commit"))
		require.Equal(t, series{
			auditSeconds: 0, "group_readable_lag_seconds g audit 1": 0, "group_readable_lag_seconds self-assigned audit 0": 0,
		}, s.with("lag_seconds").with("audit"))

		require.True(t, math.IsInf(s[auditError], 1), "it may have started at the log start")

		f.cluster.Produce(t, "audit", 0, batchOf(3, 1)) // the member never polls
		f.after(time.Minute)
		s, _ = f.after(5 * time.Minute)
		require.InDelta(t, 3, s[auditRecords], 0)
		require.InDelta(t, 360, s[auditSeconds], 1)
	})
}

func TestCommitAboveTheLSOCountsToTheHighWatermark(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		open := f.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: "open", Timeout: 15 * time.Minute})
		open.Produce(t, "audit", 0, batchOf(50, 1))
		f.commitAudit("g", 0, 10)
		f.next()
		s, _ := f.after(6 * time.Minute)
		require.InDelta(t, 40, s[auditRecords], 0)
		require.InDelta(t, 360, s[auditSeconds], 1)
	})
}

func TestMarkerAboveTheLSOIsNoLag(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		open := f.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: "open", Timeout: 15 * time.Minute})
		open.Produce(t, "audit", 0, batchOf(5, 1))
		f.writeAborted(1, 5)
		f.commitAudit("g", 0, 10)
		s, _ := f.after(6 * time.Minute)
		require.Equal(t, series{auditRecords: 0, auditSeconds: 0}, s.with("readable_lag").with(" g ").with("audit 0"))
	})
}

func TestNewLeaderKeepsACaughtUpGroupCaughtUp(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		f.writeAborted(2, 5)
		f.commitAudit("g", 0, 0)
		f.next()
		f.cluster.DeleteRecords(t, "audit", 0, 5)
		f.next()
		require.NoError(t, f.cluster.Fake().MoveTopicPartition("audit", 0, 0)) // raises the leader epoch
		s, fetched := f.after(time.Hour)
		require.Positive(t, fetched, "the log may have been truncated")
		require.Equal(t, series{auditRecords: 0, auditSeconds: 0}, s.with("readable_lag").with(" g ").with("audit 0"))
		require.Empty(t, s.with("deleted"))
	})
}

func TestNewCommitsDoNotStarveAnOldOne(t *testing.T) {
	withFixture(t, options{readBudget: 1e-6}, func(t *testing.T, f *fixture) {
		for range 8 {
			f.cluster.Produce(t, "audit", 0, batchOf(20, 1000))
		}
		aborting := f.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: "aborting"})
		base := aborting.Produce(t, "audit", 0, batchOf(20, 1))
		aborting.Abort(t)
		f.commitAudit("g", 0, base)
		var s series
		for i := range int64(6) { // in each collection, one of the two has just stood still
			f.commitAudit("even", 0, i/2*40)
			f.commitAudit("odd", 0, (i+1)/2*40+20)
			s, _ = f.after(time.Minute)
		}
		require.Zero(t, s[auditRecords])
	})
}

func TestMemberWithoutACommitKeepsItsLagWhileItRestarts(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		join := func() *kgo.Client {
			assigned := make(chan struct{})
			member := f.cluster.Client(t, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("audit"), kgo.DisableAutoCommit(),
				kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { close(assigned) }))
			<-assigned
			return member
		}
		member := join()
		f.next()
		f.cluster.Produce(t, "audit", 0, batchOf(3, 1))
		f.next()
		member.Close()
		f.after(6 * time.Minute)
		join()
		require.InDelta(t, 360, f.next()[auditSeconds], 5)
	})
}

func TestRetentionPassesACommit(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		f.writeAborted(1, 9)
		f.commitAudit("g", 0, 0)
		f.next()
		f.cluster.DeleteRecords(t, "audit", 0, 10)
		require.Empty(t, f.next().with("deleted"), "none of them was deliverable")

		f.cluster.Produce(t, "audit", 0, batchOf(60, 1))
		f.next()
		f.cluster.DeleteRecords(t, "audit", 0, 60)
		s := f.next()
		require.Equal(t, series{"group_deleted_unread_records g audit 0": 50}, s.with("deleted"))
		require.InDelta(t, 10, s[auditRecords], 0)
	})
}

func TestGroupsOfOtherTypesAreNotCovered(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		f.cluster.Fake().ControlKey(kmsg.ListGroups.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			resp := req.ResponseKind().(*kmsg.ListGroupsResponse)
			resp.Groups = []kmsg.ListGroupsResponseGroup{
				{Group: "queue", ProtocolType: "share"}, {Group: "new", ProtocolType: "streams"}, {Group: "billing", ProtocolType: "streams"},
			}
			return resp, nil, true
		})
		s := f.next()
		require.Equal(t, series{"group_not_covered queue share": 1, "group_not_covered new streams": 1}, s.with("not_covered"))
		require.Contains(t, s, "group_readable_lag_records billing orders 1")
	})
}
