package leader

import (
	"time"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/fetchsize"
	"example.com/readcommitted/internal/kgovalue"
)

// link sizes the Fetch requests of a read at one broker.
type link struct {
	size       fetchsize.Controller
	maxBytes   int32         // of a response, by the user's settings
	timeout    time.Duration // of a request
	receivedAt time.Time     // of the previous response
	fetched    int64         // bytes of records
}

// maxBytes returns fetch.max.bytes, which is at most receive.message.max.bytes.
func (c *Client) maxBytes() int32 { return kgovalue.FetchMaxBytes.Of(c.Kgo) }

func (c *Client) newLink() *link {
	overhead := kgovalue.RequestTimeoutOverhead.Of(c.Kgo)
	return &link{maxBytes: c.Throttle.FetchSize(c.maxBytes()), timeout: min(c.fetchTimeout(), remoteReadWait+overhead)}
}

// limit returns the size that no response may exceed.
func (l *link) limit() int64 { return min(int64(l.maxBytes), l.size.MaxBytes()) }

// baseBytes returns the limit of a response that has not grown.
func (l *link) baseBytes() int32 { return int32(min(l.limit(), baseResponseBytes)) }

// grow raises the limits of a request for the cursors that have a backlog.
func (l *link) grow(spec fetchSpec, batch []*Cursor) fetchSpec {
	base := fetchsize.Limits{Response: l.limit()}
	backlogs := 0
	for _, cur := range batch {
		if cur.hasBacklog() {
			base.Partition = max(base.Partition, int64(cur.Size))
			backlogs++
		}
	}
	if grown := l.size.Grow(base, backlogs); grown != base {
		spec.maxBytes = int32(grown.Response)
		spec.grown = int32(grown.Partition)
	}
	return spec
}

// failed records a request without a response.
func (l *link) failed(spec fetchSpec, batch []*Cursor, took time.Duration) {
	if took <= remoteReadWait {
		l.size.Failed()
		return
	}
	var size int64 // the link may be too slow for it
	for _, cur := range batch {
		size += int64(spec.partitionBytes(cur))
	}
	l.size.TimedOut(min(size, int64(spec.maxBytes)), false)
}

// received records a response after the cursors have consumed it. The reader sends one
// request at a time, so it was busy from the previous response until sentAt.
func (l *link) received(batch []*Cursor, result broker.FetchResult, sentAt time.Time, took time.Duration) {
	r := fetchsize.Response{Took: took, Timeout: l.timeout, Busy: sentAt.Sub(l.receivedAt), Throttled: result.Throttle > 0}
	for _, cur := range batch {
		if f, err := result.Partition(cur.key()); err == nil {
			r.Bytes += int64(len(f.RecordBatches))
			if cur.active() && cur.Next < cur.Needed {
				r.Backlog += int64(len(f.RecordBatches))
			}
		}
	}
	r.Empty = r.Bytes == 0
	l.receivedAt = sentAt.Add(took)
	l.size.Received(r)
}
