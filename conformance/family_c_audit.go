package conformance

import "example.com/readcommitted/conformance/internal/model"

// auditedEnds is how often one producer ends a transaction under audit.
const auditedEnds = 20

// selfAudit gives readers that compare deliveries with markers much to compare:
// runs of one producer that end now this way and now that, some of them while
// the reader waits in the middle, and data far in front of its marker.
func selfAudit(t *T) {
	ps := t.NewPartitions(2)
	w, beside := t.NewProducer(), t.NewProducer()
	for i := range auditedEnds {
		beside.Write(ps[0], 1)
		w.Write(ps[0], 1+i%4)
		w.Finish(i%2 == 0)
	}
	beside.Abort()
	markersFarBehind(t, ps[1:])
	for _, p := range ps {
		t.WriteNonTransactional(p, 1)
		w := t.ExpectedRecords(p, model.ReadCommitted)
		t.Precondition(aborted(w.Log) > 0, "the log of %s is %s", p, w.Log)
		t.CompareConsumersWith(w)
		t.CompareConsumers(p, model.ReadUncommitted) // without a list there is nothing to contradict
	}
	followAudited(t)
}

// followAudited lets readers be at the end each time that a transaction ends,
// so that every answer of theirs begins somewhere else.
func followAudited(t *T) {
	p, w, beside := t.NewPartition(), t.NewProducer(), t.NewProducer()
	t.WriteNonTransactional(p, 1)
	begin := t.ExpectedRecords(p, model.ReadCommitted)
	rs := t.OpenReaders(begin.Assignment())
	defer rs.Close()
	var now ExpectedRecords
	for i := range auditedEnds / 4 {
		beside.Write(p, 1)
		w.Write(p, 2)
		w.Finish(i%2 == 1)
		beside.Finish(i%2 == 0)
		t.WriteNonTransactional(p, 1)
		now = t.ExpectedRecords(p, model.ReadCommitted)
		rs.Each(t, func(r *Reader) { r.ReadAll(now) })
	}
	t.CheckReaders(now, rs)
}

// aborted counts the aborted runs of a log.
func aborted(l *model.Log) int {
	n := 0
	for _, r := range l.Runs {
		if r.Fate == model.Aborted {
			n++
		}
	}
	return n
}
