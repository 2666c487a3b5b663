package jobtime

import "time"

const periodLength = time.Second

// sum is a number of samples and their total.
type sum struct {
	samples int
	total   time.Duration
}

func (s sum) plus(o sum) sum      { return sum{s.samples + o.samples, s.total + o.total} }
func (s sum) minus(o sum) sum     { return sum{s.samples - o.samples, s.total - o.total} }
func (s sum) mean() time.Duration { return s.total / time.Duration(max(1, s.samples)) }

// period holds the samples of the jobs that have ended in a span of time.
type period struct {
	sum
	end time.Duration
}

// history is the mean of many samples, apart from a stall that is over. It cannot forget all of them by
// time: at a low rate, it would lose the rare slow jobs that make up most of a long queue's time.
type history struct {
	periods []period // oldest first; none is empty
	all     sum      // of periods
	stall   sum      // a part of all, as of the start of the latest period
}

func (h *history) mean() time.Duration { return h.all.minus(h.stall).mean() }

// add keeps the periods that have the latest samples, up to that length.
func (h *history) add(sample time.Duration, length int, queueTime, now time.Duration) {
	if n := len(h.periods); n == 0 || now >= h.periods[n-1].end {
		for len(h.periods) > 0 && h.all.samples-h.periods[0].samples >= length {
			h.all = h.all.minus(h.periods[0].sum)
			h.periods = h.periods[1:]
		}
		h.stall = h.pastStall(queueTime, now)
		h.periods = append(h.periods, period{end: now + periodLength})
	}
	latest := &h.periods[len(h.periods)-1]
	latest.sum = latest.plus(sum{1, sample})
	h.all = h.all.plus(sum{1, sample})
}

// pastStall returns the slowest span if it is over, is more than one slow job, and alone has doubled the mean.
func (h *history) pastStall(queueTime, now time.Duration) sum {
	s := h.slowestSpan()
	rest := h.all.minus(s.sum)
	over := now-s.end >= queueTime/2 && rest.samples >= shortMemory
	if over && s.total > queueTime && rest.mean() < h.all.mean()/2 {
		return s.sum
	}
	return sum{}
}

// slowestSpan returns the consecutive periods above the mean that have the highest total. It adds the samples
// of the next period, in which the last slow jobs may have ended among many quick ones.
func (h *history) slowestSpan() (slowest period) {
	var span period
	for _, p := range h.periods {
		slow := p.mean() > h.all.mean()
		if slow {
			span.end = p.end
		}
		if slow || span.samples > 0 {
			span.sum = span.plus(p.sum)
		}
		if span.total > slowest.total {
			slowest = span
		}
		if !slow {
			span = period{}
		}
	}
	return slowest
}
