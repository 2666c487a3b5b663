package abortset_test

import "example.com/readcommitted/abortset"

// event is one batch of a model log. Its index in the log is called its position.
type event uint8

const (
	plain event = iota
	data1
	data2
	commit1
	commit2
	abort1
	abort2
	numEvents
)

// producer returns 1 or 2, or 0 for a non-transactional batch.
func (e event) producer() int64 {
	if e == plain {
		return 0
	}
	return int64(e-data1)%2 + 1
}

func (e event) isData() bool   { return e <= data2 }
func (e event) isMarker() bool { return e >= commit1 }

func (e event) kind() abortset.Kind {
	switch e {
	case data1, data2:
		return abortset.Transactional
	case commit1, commit2:
		return abortset.Commit
	case abort1, abort2:
		return abortset.Abort
	default:
		return abortset.Plain
	}
}

// abortedTxn is an aborted transaction in a model log. first and marker are
// positions.
type abortedTxn struct {
	producer      int64
	first, marker int
}

// modelLog is a small log with its expected verdicts. Every batch spans width
// offsets.
type modelLog struct {
	log     []event
	width   int64
	batches []abortset.Batch   // one per event
	want    []abortset.Verdict // correct verdict for each event
	aborted []abortedTxn       // in marker order, as a broker lists them
	lso     int                // position of the LSO, exclusive
}

// newModelLog computes the batches, verdicts and LSO of log, which it retains.
func newModelLog(log []event, width int64) *modelLog {
	m := &modelLog{
		log: log, width: width, lso: len(log),
		batches: make([]abortset.Batch, len(log)),
		want:    make([]abortset.Verdict, len(log)),
	}
	open := [3]int{-1, -1, -1} // position of the first data batch, by producer
	for i, e := range log {
		base := int64(i) * width
		m.batches[i] = abortset.Batch{BaseOffset: base, LastOffset: base + width - 1, ProducerID: e.producer(), Kind: e.kind()}
		p := e.producer()
		switch e.kind() {
		case abortset.Transactional:
			if open[p] < 0 {
				open[p] = i
			}
		case abortset.Commit, abortset.Abort:
			m.want[i] = abortset.Control
			m.end(e, i, open[p])
			open[p] = -1
		default: // non-transactional
		}
	}
	for _, first := range open[1:] {
		if first >= 0 {
			m.lso = min(m.lso, first)
		}
	}
	return m
}

// end applies the marker at position i to the transaction that started at
// position first, which is -1 if none is open.
func (m *modelLog) end(marker event, i, first int) {
	if first < 0 || marker.kind() != abortset.Abort {
		return
	}
	m.aborted = append(m.aborted, abortedTxn{marker.producer(), first, i})
	for j := first; j < i; j++ {
		if m.log[j].isData() && m.log[j].producer() == marker.producer() {
			m.want[j] = abortset.Drop
		}
	}
}

// list appends the complete list of aborted transactions for a
// fetch at position from: those that end at or after from and start below bound.
func (m *modelLog) list(dst []abortset.AbortedTransaction, from, bound int) []abortset.AbortedTransaction {
	for _, t := range m.aborted {
		if t.marker >= from && t.first < bound {
			dst = append(dst, abortset.AbortedTransaction{ProducerID: t.producer, FirstOffset: int64(t.first) * m.width})
		}
	}
	return dst
}

// eachLog calls visit with every two-producer log of the given length.
func eachLog(length int, width int64, visit func(*modelLog)) {
	log := make([]event, length)
	for {
		visit(newModelLog(log, width))
		i := 0
		for ; i < length; i++ {
			log[i]++
			if log[i] < numEvents {
				break
			}
			log[i] = 0
		}
		if i == length {
			return
		}
	}
}

// eachWindow calls visit with every range of positions [from, to) below the LSO.
func (m *modelLog) eachWindow(visit func(from, to int)) {
	for from := range m.lso {
		for to := from + 1; to <= m.lso; to++ {
			visit(from, to)
		}
	}
}
