package recorder

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/clientcase"
)

func TestRecordingsHaveTheShapeOfTheirRequirement(t *testing.T) {
	require.Len(t, shapes, len(recordedCases()))
	for _, c := range recordedCases() {
		t.Run(c.Name, func(t *testing.T) { checkShape(t, c, load(t, c)) })
	}
}

func checkShape(t *testing.T, c *clientcase.Case, r *clientcase.Recording) {
	s := newSubject(t, c, r)
	if c.Split {
		for _, v := range s.responses {
			require.Len(t, v.Batches, 1, "fetch at %d", v.FetchOffset)
		}
	}
	if c.Focus != clientcase.FinalCommit {
		for _, p := range r.Partitions {
			require.Contains(t, p.Committed, p.Phases[len(p.Phases)-1].HighWatermark-1, "the log ends with a committed record")
		}
	}
	require.Contains(t, shapes, c.Name)
	shapes[c.Name](t, s)
}

// shapes has, for each case, the features that its requirement names.
var shapes = map[string]shape{
	"plain": func(t *testing.T, s subject) {
		require.Regexp(t, `^n+$`, s.pattern(s.log.Batches))
		require.Contains(t, string(binary.BigEndian.AppendUint64(nil, uint64(s.log.Batches[0].ProducerID))), clientcase.Decoy.Token())
	},
	"marker-probe": func(t *testing.T, s subject) {
		require.Regexp(t, `^n+$`, s.pattern(s.log.Batches))
		var found []int64
		for _, b := range s.log.Batches {
			for _, r := range records(t, b) {
				if bytes.Equal(r.Value, markerValue) {
					found = append(found, r.Offset)
				}
			}
		}
		require.Equal(t, clientcase.LookAlikes(), found)
	},
	"markers":    firstResponse(`c\+n`),
	"sandwich":   all(firstResponse(`c\+a-c\+`), oneProducer),
	"two-aborts": all(firstResponse(`a-c\+a-c\+`), oneProducer, listed(2)),
	"abort": all(firstResponse(`a-`), func(t *testing.T, s subject) {
		for _, b := range s.batches(model.Aborted) {
			for _, r := range records(t, b) {
				require.Nil(t, r.Key)
			}
		}
	}),
	"gzip": all(firstResponse(`ac-\+`), func(t *testing.T, s subject) {
		for _, b := range slices.Concat(s.batches(model.Aborted), s.batches(model.Committed)) {
			require.EqualValues(t, kgo.CodecGzip, b.Codec())
		}
	}),
	"nested": all(firstResponse(`aac-\+a-`), unsorted),
	"tiered": all(firstResponse(`^(a-c\+){6}$`), oneProducer, unsorted),
	"fenced": all(firstResponse(`a-c\+`), oneProducer, func(t *testing.T, s subject) {
		require.Greater(t, s.log.Transactions[0].MarkerEpoch, s.log.Transactions[0].Epoch)
	}),
	"empty-abort": all(firstResponse(`^--c\+a-c\+`), logHas(hasAbortMarkerWithoutData), listed(1)),
	"zero-key": all(firstResponse(`aaa-`), oneProducer, func(t *testing.T, s subject) {
		require.Equal(t, records(t, s.batches(model.Control)[0])[0].Key, records(t, s.batches(model.Aborted)[1])[0].Key)
	}),
	"in-batch":  all(firstResponse(`^c`), startsInsideBatch),
	"at-marker": all(firstResponse(`^-c\+a-`), listed(2)),
	"in-abort": all(firstResponse(`^aa--c\+`), startsInsideBatch, listed(2), func(t *testing.T, s subject) {
		for _, a := range s.responses[0].AbortedTxns {
			require.Less(t, a.FirstOffset, s.responses[0].Batches[0].Base)
		}
	}),
	"split": all(someResponse(`^a$`), someResponse(`^-$`), someResponse(`^\+$`)),
	"cut": func(t *testing.T, s subject) {
		require.Subset(t, s.truncatedOutcomes(), []model.TxnOutcome{model.Aborted, model.NonTransactional})
	},
	"open":         all(heldBack(`^can$`), firstResponse(`can\+-`)),
	"latest":       all(heldBack(`^c$`), firstResponse(`cc\+`), oneProducer),
	"commit-ahead": all(heldBack(`^cn$`), firstResponse(`c\+cn\+`)),
	"tail":         firstResponse(`c\+a-$`),
	"holes": all(logHas(hasBatchWithoutLastRecord), someResponse(`^c$`), func(t *testing.T, s subject) {
		require.Positive(t, s.log.Batches[0].Base, "a whole batch is gone")
	}),
	"data-gone":     all(firstResponse(`^n-c\+`), logHas(hasAbortMarkerWithoutData), listed(1)),
	"emptied":       firstResponse(`n00--n`),
	"emptied-split": someResponse(`^0$`),
	"empty-marker":  firstResponse(`n_n`),
	"partitions": func(t *testing.T, s subject) {
		var lists []string
		for _, phases := range s.partitions {
			list := phases[0].fetches[model.ReadCommitted][0].AbortedTxns
			require.NotEmpty(t, list)
			require.Equal(t, s.log.Transactions[0].ProducerID, list[0].ProducerID)
			require.NotContains(t, lists, model.FormatAbortedTxns(list))
			lists = append(lists, model.FormatAbortedTxns(list))
		}
		require.Len(t, lists, 3)
	},
	"omitted": all(listed(2), omissionsMatchTheModel, omitsAtRoundFetchSizes, func(t *testing.T, s subject) {
		unlimited := s.initial.Responses[model.ReadCommitted][s.start]
		limited := s.initial.Limit(unlimited, 1<<20)
		require.Equal(t, "nna-aa", s.pattern(s.responses[0].Batches[:len(limited.Batches)]))
		require.True(t, limited.Omits(unlimited))
	}),
	"slow-handler": all(firstResponse(`^c\+n$`), func(t *testing.T, s subject) {
		const pipeBytes = 64 << 10
		require.Greater(t, len(s.log.Batches[0].Raw), 8*pipeBytes)
		for _, r := range records(t, s.log.Batches[0]) {
			require.Len(t, r.Value, wideValueBytes)
			require.Regexp(t, `^\{"id":`, string(r.Value))
		}
	}),
}
