package audit

// Some brokers serve no markers, or remove them from old data together with the aborted records. A committed
// transaction then seems to be open, or to end with its producer's next marker. Consumers get the right records,
// but the audit has nothing to check them against.

import (
	"context"

	"example.com/readcommitted/internal/broker"
)

const unmarkedReason = "transactions are followed by missing offsets instead of markers; this broker may remove markers, " +
	"but on Apache Kafka they are lost (docs/brokers.md#markers); a verdict on a compacted topic needs the DESCRIBE_CONFIGS ACL"

// unmarkedPrefix is the part of the window before its first marker. A broker that keeps one marker keeps the later ones too.
type unmarkedPrefix struct {
	end       int64 // of its last gap, which may have held the marker of any earlier batch
	sawMarker bool
	cause     unmarkedCause
}

type unmarkedCause int

const (
	unexamined    unmarkedCause = iota // no check has failed in the prefix
	maybeRemoved                       // by design, so the prefix has no verdict
	lostToCleaner                      // the topic is compacted, where a missing marker is a known fault
)

// observe takes the next chunk.
func (u *unmarkedPrefix) observe(chunk *response) {
	next := chunk.FetchOffset
	for i := 0; i < len(chunk.all) && !u.sawMarker; i++ {
		b := &chunk.all[i]
		if b.Base > next {
			u.end = max(u.end, b.Base)
		}
		next = b.Last + 1
		u.sawMarker = endsTxn(b)
	}
	if chunk.compactedTail && !u.sawMarker {
		u.end = chunk.end
	}
}

// excuseUnmarked takes the offset of a batch that has failed a check against its marker. It reports
// whether the broker may have removed the true marker, which makes the audit inconclusive instead.
func (a *auditor) excuseUnmarked(ctx context.Context, offset int64) bool {
	u := &a.unmarked
	if offset >= u.end {
		return false
	}
	if u.cause == unexamined {
		ctx, cancel := context.WithTimeout(ctx, a.options.Timeout)
		defer cancel()
		storage, _ := broker.DescribeStorage(ctx, a.toLeader(), a.window.Topic) // an unknown policy proves no fault
		u.cause = maybeRemoved
		if storage[a.window.Topic].Compacted {
			u.cause = lostToCleaner
		}
	}
	return u.cause == maybeRemoved
}
