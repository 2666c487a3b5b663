package history

// Logged passes one producer's records to the log reader, in offset order.
func (r *Reader) Logged(partition int, producerID int64, records []Record) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	open := r.open[partition]
	for _, record := range records {
		p, _ := r.locate(partition, record)
		if p == nil {
			continue
		}
		p.inLog++
		if p.txn.ending == Plain {
			p.outcome = Committed
			r.c.checkPart(p)
			continue
		}
		if all := open[producerID]; len(all) == 0 || all[len(all)-1] != p {
			open[producerID] = append(all, p)
		}
	}
}

// Marked passes a marker to the log reader. The outcome applies to all records
// that the producer wrote since its previous marker.
func (r *Reader) Marked(partition int, producerID, offset int64, outcome Fate) {
	c := r.c
	c.mu.Lock()
	defer c.mu.Unlock()
	r.next[partition] = max(r.next[partition], offset+1)
	for _, p := range r.open[partition][producerID] {
		if p.outcome != Undecided && p.outcome != outcome {
			c.reportOnce(p, Torn, "", offset, "all records in the partition are "+p.outcome.String(), "some records are "+outcome.String())
		}
		p.outcome = outcome
		c.showsAborted = c.showsAborted || outcome == Aborted
		c.checkPart(p)
	}
	delete(r.open[partition], producerID)
}

// Open reports whether the log reader has seen transactional records in
// partition that have no marker yet.
func (r *Reader) Open(partition int) bool {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	return len(r.open[partition]) > 0
}
