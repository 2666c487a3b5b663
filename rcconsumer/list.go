package rcconsumer

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// query is a question to ListOffsets.
type query uint8

const (
	queryStart         query = iota // log start offset
	queryEnd                        // last stable offset, or high watermark at read_uncommitted
	queryHighWatermark              // high watermark, whatever the isolation level
	queryNewest                     // timestamp of the newest record
	queryTime                       // first offset at or after a timestamp
	queries
)

// Special timestamps of ListOffsets.
const (
	timestampEnd        = -1
	timestampStart      = -2
	timestampNewest     = -3
	timestampLocalStart = -4
)

// minListVersion is the first ListOffsets version that knows isolation levels.
const minListVersion = 2

// minNewestVersion is the first that knows the newest record (KIP-734).
const minNewestVersion = 7

// minLocalStartVersion is the first that knows the local log start (KIP-405).
const minLocalStartVersion = 8

// listed is the answer to a query.
type listed struct {
	offset    int64
	epoch     int32
	timestamp int64
	err       error
}

// plus moves the offset; a moved offset has no epoch to validate against.
func (l listed) plus(n int64) listed {
	if n != 0 {
		l.offset, l.epoch = added(l.offset, n), -1
	}
	return l
}

// within clips the offset to [lo, hi].
func (l listed) within(lo, hi listed) listed {
	if l.offset > hi.offset {
		l = hi
	}
	if l.offset < lo.offset {
		l = lo
	}
	return l
}

// err is the first error of all answers.
func (j *job) err() error {
	for _, a := range j.answers {
		if a.err != nil {
			return a.err
		}
	}
	return nil
}

// asks reports whether the job needs the answer to q.
func (j *job) asks(cfg *config, q query) bool {
	spec := j.want.spec
	if j.want.outOfRange {
		spec = cfg.reset
	}
	if j.err() != nil {
		return false
	}
	switch q {
	case queryStart:
		return true
	case queryEnd:
		return j.want.outOfRange || spec.byTime || spec.at != atStart || spec.relative > 0
	case queryHighWatermark:
		return j.want.outOfRange
	case queryNewest:
		return spec.at == atLookback
	default:
		return spec.byTime || spec.at == atLookback || spec.at == atRewind && j.want.outOfRange && !j.want.consumed.IsZero()
	}
}

// timestamp is what q asks ListOffsets for.
func (j *job) timestamp(cfg *config, q query) int64 {
	switch q {
	case queryStart:
		return timestampStart
	case queryEnd, queryHighWatermark:
		return timestampEnd
	case queryNewest:
		return timestampNewest
	default:
	}
	spec := j.want.spec
	if j.want.outOfRange {
		spec = cfg.reset
	}
	switch spec.at {
	case atRewind:
		return back(j.want.consumed.UnixMilli(), spec.lookback)
	case atLookback:
		newest := j.answers[queryNewest].timestamp
		if newest < 0 {
			newest = time.Now().UnixMilli()
		}
		return back(newest, spec.lookback)
	default:
		return max(spec.at, 1)
	}
}

// back goes d back in time, but never to a timestamp with a special meaning.
func back(ms int64, d time.Duration) int64 { return max(ms-d.Milliseconds(), 1) }

// asksAfter reports whether the job needs a query that follows q.
func (j *job) asksAfter(cfg *config, q query) bool {
	for q++; q < queries; q++ {
		if j.asks(cfg, q) {
			return true
		}
	}
	return false
}

// list sends q for the jobs that need it and stores the results in them.
func (c *Consumer) list(ctx context.Context, leader int32, q query, jobs []*job) {
	var questions []question
	for _, j := range jobs {
		if j.asks(&c.cfg, q) {
			questions = append(questions, question{key: j.p.key(), epoch: j.leaderEpoch, timestamp: j.timestamp(&c.cfg, q)})
		}
	}
	if len(questions) == 0 {
		return
	}
	isolation := isolationCommitted
	if c.cfg.readUncommitted || q == queryHighWatermark {
		isolation = isolationUncommitted
	}
	defer c.listing.enter(ctx, leader, true)()
	if q < queryNewest { // a search by timestamp may be slow on a healthy leader
		defer c.meta.watch(time.Second)()
	}
	results, err := c.listOffsets(ctx, leader, isolation, questions)
	for _, j := range jobs {
		switch {
		case !j.asks(&c.cfg, q):
		case err != nil:
			j.answers[q].err = j.p.key().listError(err)
		default:
			j.answers[q] = results[j.p.key()]
		}
	}
}

var errNegativeOffset = errors.New("the broker listed a negative offset")

// listedOf reads one partition's answer. Only a search by time may find nothing.
func (k key) listedOf(p *kmsg.ListOffsetsResponseTopicPartition, byTime bool) listed {
	err := kerr.ErrorForCode(p.ErrorCode)
	if err == nil && p.Offset < 0 && !byTime {
		err = errNegativeOffset
	}
	if err != nil {
		return listed{offset: -1, epoch: -1, timestamp: -1, err: k.listError(err)}
	}
	return listed{offset: p.Offset, epoch: p.LeaderEpoch, timestamp: p.Timestamp}
}
