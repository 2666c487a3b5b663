package recorder

import (
	"testing"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/clientcase"
)

// subject is a recording as a read_committed consumer meets it.
type subject struct {
	partitions [][]phase
	initial    phase                     // the first phase of partition 0
	log        *model.Log                // the last phase of partition 0
	start      int64                     // the consumer's first fetch offset
	responses  []*model.FetchObservation // those that lead from start to the end of log
}

func newSubject(t *testing.T, c *clientcase.Case, r *clientcase.Recording) subject {
	partitions := decode(t, r)
	last := partitions[0][len(partitions[0])-1]
	s := subject{partitions: partitions, initial: partitions[0][0], log: last.log, start: c.Start}
	for offset := c.Start; offset < last.LastStableOffset; {
		v := last.fetches[model.ReadCommitted][offset]
		s.responses = append(s.responses, v)
		offset = v.End()
	}
	return s
}

// pattern returns one character per batch:
//
//	n c a  non-transactional, committed or aborted records
//	+ -    a commit or abort marker
//	0 _    an empty data batch or control batch
func (s subject) pattern(batches []model.Batch) (text string) {
	controls := map[model.Kind]string{model.CommitMarker: "+", model.AbortMarker: "-", model.EmptyControl: "_"}
	outcomes := map[model.TxnOutcome]string{model.NonTransactional: "n", model.Committed: "c", model.Aborted: "a"}
	for _, b := range batches {
		switch {
		case b.Control():
			text += controls[b.Kind]
		case b.Count == 0:
			text += "0"
		default:
			text += outcomes[s.log.Outcome(s.log.Search(b.Base))]
		}
	}
	return text
}

// batches returns the batches of the log that have an outcome.
func (s subject) batches(outcome model.TxnOutcome) (found []model.Batch) {
	for i, b := range s.log.Batches {
		if s.log.Outcome(i) == outcome {
			found = append(found, b)
		}
	}
	return found
}

// truncatedOutcomes returns the outcomes of the batches that a limit of 1 MiB per response cuts.
func (s subject) truncatedOutcomes() (outcomes []model.TxnOutcome) {
	size := 0
	for i, b := range s.log.Batches {
		size += len(b.Raw)
		if size > 1<<20 {
			outcomes = append(outcomes, s.log.Outcome(i))
			size = len(b.Raw) // the next response starts with this batch
		}
	}
	return outcomes
}
