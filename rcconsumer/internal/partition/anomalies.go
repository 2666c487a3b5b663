package partition

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/pass"
)

// reportScanLocked counts and reports the findings of a scan. If a marker has disproved an earlier verdict, a
// seek back must not get that verdict again, from the buffer.
func (p *State) reportScanLocked(res *pass.Result, scanner *pass.Scanner, broker int32) {
	anomalies := p.anomaliesOf(res.Anomalies, scanner)
	switch u := res.Wait.Undecidable; {
	case u == nil:
	case p.awaitSearchLocked(u):
		res.Wait.Undecidable = nil
	default:
		anomalies = append(anomalies, p.undecidableAnomalyLocked(u, broker))
	}
	res.Stated = p.searches.onlyStated(res.Stated)
	if len(res.Aborted)+len(anomalies)+len(res.Stated)+len(res.Overruled)+len(res.Disproved) > 0 || res.Wait.Unconfirmed != nil {
		p.events.Scan = &ScanReport{
			Anomalies: anomalies, Aborted: batchInfos(res.Aborted), Unconfirmed: res.Wait.Unconfirmed,
			Stated: res.Stated, Overruled: res.Overruled, Disproved: res.Disproved,
		}
	}
	p.stats.Anomalies += int64(len(anomalies))
	p.env.Totals.addScan(p.topic, res, anomalies)
	if slices.ContainsFunc(anomalies, func(a Anomaly) bool { return a.MarkerOffset > 0 }) {
		p.misjudged = true
	}
}

// firstHarmful returns the index of the anomaly with the lowest offset, or -1.
// It ignores duplicates, which are harmless.
func firstHarmful(anomalies []pass.Anomaly, s *pass.Scanner) int {
	first := -1
	for i, a := range anomalies {
		if !pass.IsHarmless(a) && (first < 0 || s.OffsetOf(a) < s.OffsetOf(anomalies[first])) {
			first = i
		}
	}
	return first
}

// stopAtAnomalyLocked makes the partition stop before an anomaly, unless it is to stop
// sooner.
func (p *State) stopAtAnomalyLocked(at int64, an Anomaly) (stops bool) {
	if limit, limited := p.cursor.Limit(); limited && at >= limit {
		return false
	}
	p.cursor.StopAt(max(at, p.cursor.Decided()))
	p.failures.stopped.Fail(p.env.Errors.Anomaly(an), time.Now())
	return true
}

func (p *State) anomaliesOf(found []pass.Anomaly, s *pass.Scanner) []Anomaly {
	if len(found) == 0 {
		return nil
	}
	out := make([]Anomaly, 0, len(found))
	for _, a := range found {
		out = append(out, Anomaly{
			Kind: a.Kind.String(), Topic: p.topic, Partition: p.id, Offset: a.Offset, ProducerID: a.ProducerID, Detail: anomalyDetail(a, s),
			MarkerOffset: s.LateMarkerOf(a),
		})
	}
	return out
}

const unwrittenMarkerPage = "docs/kafka-faults.md#a-marker-that-is-never-written"

func anomalyDetail(a pass.Anomaly, s *pass.Scanner) string {
	switch {
	case a.Kind == abortset.Unmarked:
		return fmt.Sprintf("the marker at offset %d covers data of two producer epochs, so it may have decided another transaction's records (%s)", s.OffsetOf(a), unwrittenMarkerPage)
	case a.FirstOffset >= 0:
		return fmt.Sprintf("transaction listed with first offset %d", a.FirstOffset)
	case a.Kind == abortset.Contradicted:
		return "transaction listed as aborted"
	}
	return "transaction not listed"
}

func batchInfos(batches []pass.Batch) []AbortedBatch {
	if len(batches) == 0 {
		return nil
	}
	infos := make([]AbortedBatch, 0, len(batches))
	for _, b := range batches {
		infos = append(infos, AbortedBatch{
			BaseOffset: b.BaseOffset(), LastOffset: b.LastOffset(), Records: int(b.RecordCount()), Bytes: len(b.Bytes()),
			ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(),
		})
	}
	return infos
}
