package storage

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/batchtest"
)

// logOf builds a log that starts at offset 0 from the given batches.
func logOf(t *testing.T, batches ...batchtest.Batch) *model.Log {
	t.Helper()
	var log batchtest.Log
	for _, b := range batches {
		log = append(log, b)
	}
	parsed, _, problem := model.Parse(log.Bytes())
	require.Nil(t, problem)
	return model.NewLog(p0, 0, parsed[len(parsed)-1].Last+1, parsed)
}

// keyed returns a batch with one record.
func keyed(offset int64, key, value string) batchtest.Batch {
	return batchtest.Data(offset, offset).Each(func(r batchtest.Record) batchtest.Record {
		r.Key = []byte(key)
		r.Value = []byte(value)
		return r
	})
}

func TestCompactedLogMismatches(t *testing.T) {
	t.Parallel()
	l := logOf(t,
		keyed(0, "k1", "old").Txn(7), batchtest.Commit(1, 7),
		keyed(2, "k1", "new").Txn(7), keyed(3, "k2", "only").Txn(7), batchtest.Commit(4, 7),
		keyed(5, "k1", "aborted").Txn(8), batchtest.Abort(6, 8),
		keyed(7, "k1", "open").Txn(9),
	)
	c := &compacted{ExpectedLog: &harness.ExpectedLog{Partition: p0}}
	v := c.latestValues(l)
	all := map[int64]harness.Delivered{}
	for i, value := range map[int64]string{0: "k1 old", 2: "k1 new", 3: "k2 only", 5: "k1 aborted", 7: "k1 open"} {
		all[i] = harness.Delivered{Offset: i, Key: []byte(value[:2]), Value: []byte(value[3:])}
	}
	got := func(offsets ...int64) map[int64]harness.Delivered {
		out := map[int64]harness.Delivered{}
		for _, o := range offsets {
			out[o] = all[o]
		}
		return out
	}
	altered := got(2, 3)
	altered[3] = harness.Delivered{Offset: 3, Key: []byte("k2"), Value: []byte("other")}
	for _, test := range []struct {
		name   string
		got    map[int64]harness.Delivered
		faults []string
		gone   int
		left   int
	}{
		{"not compacted", got(0, 2, 3), nil, 0, 1},
		{"compacted", got(2, 3), nil, 1, 0},
		{"aborted value", got(2, 3, 5), []string{"offset 5 of key k1, aborted, was returned"}, 1, 0},
		{"uncommitted value", got(2, 3, 7), []string{"offset 7 of key k1, open and at or above end offset 7, was returned"}, 1, 0},
		{"committed value superseded by an aborted value", got(0, 3), []string{"offset 2, the last committed value of key k1, is missing"}, 0, 1},
		{"modified value", altered, []string{"offset 3 has a different key or value"}, 1, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			var descriptions []string
			for _, f := range v.mismatches(test.got) {
				descriptions = append(descriptions, f.Description)
			}
			require.ElementsMatch(t, test.faults, descriptions)
			removed, left := v.superseded(test.got)
			require.Equal(t, []int{test.gone, test.left}, []int{removed, left})
		})
	}
}

func TestOrphanedAbortedBatches(t *testing.T) {
	t.Parallel()
	data, abort := batchtest.Data(0, 1).Txn(7), batchtest.Abort(2, 7)
	end := []batchtest.Batch{batchtest.Data(3, 3).Txn(7), batchtest.Commit(4, 7)}
	written := logOf(t, append([]batchtest.Batch{data, abort}, end...)...)
	for _, test := range []struct {
		name    string
		left    []batchtest.Batch
		records bool
		faults  []int64
		gone    int
	}{
		{"nothing removed", []batchtest.Batch{data, abort}, true, nil, 0},
		{"records removed", []batchtest.Batch{abort}, true, nil, 0},
		{"records and marker removed", nil, true, nil, 1},
		{"marker removed", []batchtest.Batch{data}, true, []int64{0}, 1},
		{"marker emptied", []batchtest.Batch{data, batchtest.EmptyControl(2, 7)}, true, []int64{0}, 1},
		{"some records remain", []batchtest.Batch{data.Keep(1)}, true, []int64{0}, 1},
		{"empty batch ignored", []batchtest.Batch{batchtest.Empty(0, 1).Txn(7)}, true, nil, 1},
		{"empty batch reported", []batchtest.Batch{batchtest.Empty(0, 1).Txn(7)}, false, []int64{0}, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			mismatches, removed := orphanedBatches(written, logOf(t, append(slices.Clone(test.left), end...)...), test.records)
			var at []int64
			for _, f := range mismatches {
				at = append(at, f.Offset)
			}
			require.Equal(t, test.faults, at)
			require.Equal(t, test.gone, removed)
		})
	}
}

// A mismatch that disappears on the second read is only a warning, because the
// cleaner may have been replacing a segment.
func TestTransientMismatchWarns(t *testing.T) {
	t.Parallel()
	fault := func(offset int64) []harness.Mismatch {
		return []harness.Mismatch{{Offset: offset, Description: "what"}}
	}
	for _, test := range []struct {
		name  string
		reads [][]harness.Mismatch
		want  []harness.Outcome
	}{
		{"none", [][]harness.Mismatch{nil}, nil},
		{"persistent", [][]harness.Mismatch{fault(3), fault(3)}, []harness.Outcome{harness.Fail}},
		{"transient", [][]harness.Mismatch{fault(3), nil}, []harness.Outcome{harness.Warn}},
		{"two different transient mismatches", [][]harness.Mismatch{fault(3), fault(4)}, []harness.Outcome{harness.Warn}},
	} {
		t.Run(test.name, func(t *testing.T) {
			n := -1
			r := harnesstest.RunOnce(t, harness.TV1, func(tr *harness.T) {
				c := &compacted{ExpectedLog: &harness.ExpectedLog{T: tr, Partition: p0}}
				c.wantNoMismatch(harness.Must, "nothing", func() []harness.Mismatch {
					n++
					return test.reads[n]
				})
			})
			var got []harness.Outcome
			for _, f := range r.Findings {
				got = append(got, f.Outcome)
			}
			require.Equal(t, test.want, got)
			require.Equal(t, len(test.reads)-1, n)
		})
	}
}

// CreateTopics may briefly return TOPIC_ALREADY_EXISTS for a deleted topic that
// Metadata no longer lists.
func TestRecreateWaitsForSlowDeletion(t *testing.T) {
	t.Parallel()
	seen := map[string]int{}
	lingers := mutant.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Request: func(c *mutant.Call) {
		req := c.Request.(*kmsg.CreateTopicsRequest)
		name := req.Topics[0].Topic
		seen[name]++
		if seen[name] == 2 || seen[name] == 3 { // the first two attempts to recreate the topic
			resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
			topic := kmsg.NewCreateTopicsResponseTopic()
			topic.Topic = name
			topic.ErrorCode = kerr.TopicAlreadyExists.Code
			resp.Topics = append(resp.Topics, topic)
			c.Response = resp
		}
	}}
	s := harnesstest.NewCase(func(tr *harness.T) {
		p := tr.NewPartition()
		tr.WriteNonTransactional(p, 2)
		recreate(tr, p)
	})
	r, _ := harnesstest.RunWithFault(t, lingers, nil, s)
	require.Equal(t, harness.Pass, r.Outcome, r.Reason)
}

// Records that the scenario deletes are not mistaken for retention, which would
// make the result inconclusive.
func TestDeleteRecordsDoesNotMaskFailure(t *testing.T) {
	r := harnesstest.RunOnFake(t, func(config *harness.Options) {
		config.TopicConfig = map[string]string{"retention.ms": "3600000"}
	}, harnesstest.NewCase(func(tr *harness.T) {
		p := tr.NewPartition()
		tr.WriteNonTransactional(p, 3)
		tr.DeleteBelow(p, 2)
		tr.WantOffsets(p, "in the log", []int64{tr.ListOffset(p, model.ReadUncommitted, harness.EarliestTimestamp)}, []int64{0})
	})).Results[0]
	require.Equal(t, harness.Fail, r.Outcome, r.Reason)
}

var p0 = model.Partition{Topic: "t", Index: 0}
