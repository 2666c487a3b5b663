package abortset_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
)

// eachFaultyList calls visit with every single-fault variant of list: one entry is
// omitted, duplicated, shifted by one offset or assigned to the other producer,
// or one spurious or stale entry is added.
func eachFaultyList(list []abortset.AbortedTransaction, end int64, visit func([]abortset.AbortedTransaction)) {
	var scratch []abortset.AbortedTransaction
	for i, t := range list {
		scratch = append(append(scratch[:0], list[:i]...), list[i+1:]...)
		visit(scratch)
		scratch = append(append(scratch[:0], list...), t)
		visit(scratch)
		for _, wrong := range []abortset.AbortedTransaction{
			{ProducerID: t.ProducerID, FirstOffset: t.FirstOffset - 1},
			{ProducerID: t.ProducerID, FirstOffset: t.FirstOffset + 1},
			{ProducerID: 3 - t.ProducerID, FirstOffset: t.FirstOffset},
		} {
			scratch = append(scratch[:0], list...)
			scratch[i] = wrong
			visit(scratch)
		}
	}
	for p := int64(1); p <= 3; p++ {
		for first := int64(0); first < end; first++ {
			scratch = append(append(scratch[:0], list...), abortset.AbortedTransaction{ProducerID: p, FirstOffset: first})
			visit(scratch)
		}
	}
}

// With any single fault in the list, data whose marker is in the response gets
// the correct verdict, and other data follows the list. An anomaly is reported
// if and only if a marker overrides the list.
func TestMarkersCorrectEveryListFault(t *testing.T) {
	tests := []struct {
		length          int
		width           int64 // offsets per batch
		lists, repaired int
	}{
		{length: 1, width: 1, lists: 15, repaired: 0},
		{length: 1, width: 2, lists: 30, repaired: 0},
		{length: 2, width: 1, lists: 612, repaired: 8},
		{length: 2, width: 2, lists: 1194, repaired: 8},
		{length: 3, width: 1, lists: 12636, repaired: 238},
		{length: 3, width: 2, lists: 24462, repaired: 262},
		{length: 4, width: 1, lists: 196964, repaired: 4552},
		{length: 4, width: 2, lists: 379868, repaired: 5358},
		{length: 5, width: 1, lists: 2622645, repaired: 70468},
		{length: 5, width: 2, lists: 5047710, repaired: 87220},
	}
	for _, test := range tests {
		t.Run(fmt.Sprintf("length=%d/width=%d", test.length, test.width), func(t *testing.T) {
			skipLongLogs(t, test.length, 5)
			var d faultChecker
			eachLog(test.length, test.width, func(m *modelLog) {
				m.eachWindow(func(from, to int) {
					d.list = m.list(d.list[:0], from, to)
					eachFaultyList(d.list, int64(test.length)*test.width, func(list []abortset.AbortedTransaction) {
						d.check(t, m, from, to, list)
					})
				})
			})
			require.Equal(t, test.lists, d.lists, "lists")
			require.Equal(t, test.repaired, d.repaired, "lists that a marker had to override")
		})
	}
}

// faultChecker holds the reusable state and counters for checking faulty lists.
type faultChecker struct {
	list            []abortset.AbortedTransaction
	response        abortset.Response
	set             abortset.Set
	lists, repaired int
}

func (d *faultChecker) check(t *testing.T, m *modelLog, from, to int, list []abortset.AbortedTransaction) {
	d.lists++
	batches := m.batches[from:to]
	verdicts, anomalies := d.response.Judge(batches, list)
	d.set.Reset(list)
	wrong := false // whether a marker in the response contradicts the list
	for i, b := range batches {
		want := d.set.Judge(b)
		if b.Kind == abortset.Transactional && m.markerBefore(from+i, to) {
			wrong = wrong || want != m.want[from+i]
			want = m.want[from+i]
		}
		if verdicts[i] != want {
			require.Fail(t, "verdict", "%v from %d to %d, list %v, batch %d: %v, want %v", m.log, from, to, list, i, verdicts[i], want)
		}
	}
	reported := slices.ContainsFunc(anomalies, func(a abortset.Anomaly) bool { return a.Kind != abortset.Duplicate })
	if reported != wrong {
		require.Fail(t, "anomalies", "%v from %d to %d, list %v: %v", m.log, from, to, list, anomalies)
	}
	if wrong {
		d.repaired++
	}
}

// markerBefore reports whether the producer of batch i has a marker in positions
// [i, to).
func (m *modelLog) markerBefore(i, to int) bool {
	return slices.ContainsFunc(m.log[i:to], func(e event) bool { return e.isMarker() && e.producer() == m.log[i].producer() })
}
