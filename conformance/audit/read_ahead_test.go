package audit_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

const (
	mib = 1 << 20
	// longLogEnd is the end of a log of 9 MB, in which every fifth offset is an abort marker.
	longLogEnd = 75
)

// request is a Fetch request as the broker saw it.
type request struct {
	offset                      int64
	maxBytes, partitionMaxBytes int32
}

// longAudit is an audit of the long log over a link with a round trip of 20 ms.
type longAudit struct {
	until    int64
	unlisted int64 // the first offset of a transaction that the broker does not list, or 0
	options  audit.Options
	client   []kgo.Opt

	result                 audit.Result
	uncommitted, committed []request
	roundTrips             int // in which requests arrived
}

func (a longAudit) run(t *testing.T) longAudit {
	kafkatest.Virtual(t, kafkatest.Config{Latency: 10 * time.Millisecond}, func(t *testing.T, c *kafkatest.Cluster) {
		b := broker{lso: longLogEnd, hw: longLogEnd}
		var raw []byte
		var starts []int // by offset
		for offset := range int64(longLogEnd) {
			producer := 7 + offset/5%2 // a leak in a run of aborts would add a large request for its diagnosis
			entry := data(offset, offset).Txn(producer).Size(150_000)
			if offset%5 == 4 {
				entry = abort(offset, producer)
				if a.unlisted == 0 || offset-4 != a.unlisted {
					b.aborted = append(b.aborted, abortedTxn{producer, offset - 4, offset})
				}
			}
			starts = append(starts, len(raw))
			raw = append(raw, log{entry}.Bytes()...)
		}
		starts = append(starts, len(raw))
		b.serve(t, c, 1)
		var last time.Time
		c.Fake().ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().KeepControl()
			req := r.(*kmsg.FetchRequest)
			p := req.Topics[0].Partitions[0]
			if seen := (request{p.FetchOffset, req.MaxBytes, p.PartitionMaxBytes}); req.IsolationLevel == 1 {
				a.committed = append(a.committed, seen)
			} else {
				a.uncommitted = append(a.uncommitted, seen)
			}
			if now := time.Now(); now.After(last) {
				a.roundTrips++
				last = now
			}
			resp, from := b.fetch(req).(*kmsg.FetchResponse), starts[p.FetchOffset]
			end := max(starts[p.FetchOffset+1], from+int(min(req.MaxBytes, p.PartitionMaxBytes)))
			resp.Topics[0].Partitions[0].RecordBatches = raw[from:min(end, len(raw))]
			return resp, nil, true
		})
		a.result = audit.Run(t.Context(), c.Client(t, a.client...), []audit.Window{{Topic: b.topic, Until: a.until}}, a.options)[0]
		a.result.Topic = ""
	})
	return a
}

// largest returns the most bytes that a request allowed.
func (a longAudit) largest() (size int32) {
	for _, r := range slices.Concat(a.uncommitted, a.committed) {
		size = max(size, min(r.maxBytes, r.partitionMaxBytes))
	}
	return size
}

func TestReadAheadSavesRoundTripsAndChecksTheSame(t *testing.T) {
	t.Parallel()
	fixed := longAudit{until: longLogEnd, unlisted: 50, options: audit.Options{MaxPartitionBytes: mib}}.run(t)
	grown := longAudit{until: longLogEnd, unlisted: 50}.run(t)
	require.EqualValues(t, mib, fixed.largest())
	require.Greater(t, grown.largest(), int32(4*mib))
	require.Less(t, len(grown.uncommitted), len(fixed.uncommitted))
	require.Less(t, grown.roundTrips, fixed.roundTrips*2/3)

	require.ElementsMatch(t, fixed.committed, grown.committed)
	require.Equal(t, audit.Fail, grown.result.Verdict)
	require.LessOrEqual(t, grown.result.Bytes, fixed.result.Bytes)
	grown.result.Bytes = fixed.result.Bytes
	require.Equal(t, fixed.result, grown.result)
}

func TestReadAheadKeepsToLimits(t *testing.T) {
	kafkatest.Slow(t)
	slowRate := audit.Options{OnResponse: func(_ context.Context, bytes int) { time.Sleep(time.Duration(bytes) * time.Microsecond) }}
	for name, tt := range map[string]struct {
		audit longAudit
		want  int32
	}{
		"partition limit":       {longAudit{until: longLogEnd, options: audit.Options{MaxPartitionBytes: 2 * mib}}, 2 * mib},
		"low partition limit":   {longAudit{until: 10, options: audit.Options{MaxPartitionBytes: 1000}}, 1000},
		"low response limit":    {longAudit{until: 10, client: []kgo.Opt{kgo.FetchMaxBytes(1000)}}, 1000},
		"response limit":        {longAudit{until: longLogEnd, client: []kgo.Opt{kgo.FetchMaxBytes(4 * mib), kgo.BrokerMaxReadBytes(4 * mib)}}, 2 * mib},
		"short window":          {longAudit{until: 30}, mib},
		"rate below the link's": {longAudit{until: longLogEnd, options: slowRate}, mib},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := tt.audit.run(t)
			require.Equal(t, audit.Pass, a.result.Verdict, "%+v", a.result)
			require.Equal(t, tt.want, a.largest())
		})
	}
}
