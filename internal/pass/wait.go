package pass

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/markerwait"
)

// This file passes a scan to Options.Wait, and the batches that it decides to the Result.

// Settle decides the batches of a pending o.Wait that need no further response. Of o.Input, it uses only the conditions.
func (s *Scanner) Settle(o Options) Result {
	res := Result{Next: o.Offset, NextEpoch: -1}
	res.Wait = o.Wait.Settle(o.Offset, &o.Input.Conditions, o.Stated)
	res.takeDecided(&o)
	s.anomalyOffsets = res.anomalyOffsets
	return res
}

// Headers returns a response that was fetched at an offset, without its records, for any later Wait.Apply from there on.
// The error is that of the batch after the valid ones.
func Headers(offset int64, records []byte, list []kmsg.FetchResponseTopicPartitionAbortedTransaction) (markerwait.Response, error) {
	s, o := new(scratch), Options{Offset: offset, Wait: new(markerwait.Wait)}
	err := s.readHeaders(&o, o.bounds().skipRaised(records), batchdecode.Next)
	s.rebaseFirst(&o, 0)
	_, batches := new(s.listed(nil, list)).Split(s.firstFrom(offset))
	return markerwait.Response{Batches: batches, List: list}, err
}

// applyToWait follows readHeaders.
func (s *scratch) applyToWait(o *Options, records []byte, list []kmsg.FetchResponseTopicPartitionAbortedTransaction, res *Result) {
	response := markerwait.Response{Batches: s.listed(records, list), List: list, Err: res.Err, Memory: o.Memory, Loan: o.Loan}
	response.Truncated = records[response.Size():]
	res.Wait = o.Wait.Apply(o.Offset, &o.Input, &response, o.Stated)
	if res.Wait.UsedList {
		res.Anomalies = s.appendDuplicates(res.Anomalies)
	}
	res.takeDecided(o)
}

// takeDecided completes a result that has only its Wait.
func (r *Result) takeDecided(o *Options) {
	r.Anomalies = append(r.Anomalies, r.Wait.Anomalies...)
	r.Stated = r.Wait.Stated
	r.Err = r.Wait.Err
	for i := range r.Wait.Decided {
		d := &r.Wait.Decided[i]
		appendTo(&d.Batches, o, r)
		checkStated(&d.Batches, o, r)
		if d.MayBeWrong && o.Audit != nil {
			auditInto(&d.Batches, o.Audit, r)
		}
		o.Memory.Keep(d.Buffer)
		d.Buffer.Release()
	}
	r.Wait.Decided = nil // it refers to the scanner's memory
}
