package audit_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"math"
	"net"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestMain(m *testing.M) {
	kafkatest.RaiseParallelism()
	m.Run()
}

func whole(topic string) []audit.Window { return []audit.Window{{Topic: topic, Until: math.MaxInt64}} }

type (
	log         = batchtest.Log
	abortedList = []kmsg.FetchResponseTopicPartitionAbortedTransaction
	partition   = kmsg.FetchResponseTopicPartition
)

var (
	data   = batchtest.Data
	abort  = batchtest.Abort
	commit = batchtest.Commit
)

// broker serves a scripted log. Like Kafka, it never returns two segments at once.
type broker struct {
	segments       []log
	aborted        []abortedTxn
	start, lso, hw int64
	epoch          int32 // of the leader

	// before and after run around each Fetch request, and may change the broker.
	before func(b *broker, committed bool, offset int64)
	after  func(committed bool, p *partition)

	policy      string // cleanup.policy, or "denied" if it may not be read
	remoteUntil int64  // the local log start offset

	topic string
}

type abortedTxn struct{ producerID, first, marker int64 }

// lastOffset returns the last offset of a batch or message.
func lastOffset(e batchtest.Entry) int64 {
	rest, end := model.CutLegacy(log{e}.Bytes())
	if batches, _, _ := model.Parse(rest); len(batches) > 0 {
		return batches[0].Last
	}
	return end - 1
}

func (b *broker) fetch(req *kmsg.FetchRequest) kmsg.Response {
	wanted, committed := req.Topics[0].Partitions[0], req.IsolationLevel == 1
	if b.before != nil {
		b.before(b, committed, wanted.FetchOffset)
	}
	p := kmsg.NewFetchResponseTopicPartition()
	p.Partition = wanted.Partition
	p.LogStartOffset = b.start
	p.LastStableOffset = b.lso
	p.HighWatermark = b.hw
	end := b.hw
	if committed {
		end = b.lso
		p.AbortedTransactions = abortedList{}
		for _, txn := range b.aborted {
			if txn.marker >= wanted.FetchOffset {
				p.AbortedTransactions = append(p.AbortedTransactions, batchtest.Aborted(txn.producerID, txn.first)...)
			}
		}
	}
	for _, segment := range b.segments {
		found := slices.DeleteFunc(slices.Clone(segment), func(e batchtest.Entry) bool {
			return lastOffset(e) < wanted.FetchOffset || lastOffset(e) >= end
		})
		if len(found) > 0 {
			all := found.Bytes()
			p.RecordBatches = all[:min(len(all), max(len(found[:1].Bytes()), int(wanted.PartitionMaxBytes)))]
			break
		}
	}
	if wanted.FetchOffset < b.start {
		p.ErrorCode = kerr.OffsetOutOfRange.Code
		p.RecordBatches = nil
	} else if wanted.CurrentLeaderEpoch != b.epoch {
		p.ErrorCode = kerr.FencedLeaderEpoch.Code
		p.RecordBatches = nil
	}
	if b.after != nil {
		b.after(committed, &p)
	}
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	resp.Topics = []kmsg.FetchResponseTopic{{Topic: req.Topics[0].Topic, TopicID: req.Topics[0].TopicID, Partitions: []partition{p}}}
	return resp
}

func (b *broker) listOffsets(req *kmsg.ListOffsetsRequest) kmsg.Response {
	wanted, p := req.Topics[0].Partitions[0], kmsg.NewListOffsetsResponseTopicPartition()
	p.Partition = wanted.Partition
	p.Offset = b.hw
	switch {
	case wanted.Timestamp == -2:
		p.Offset = b.start
	case wanted.Timestamp == -4:
		p.Offset = b.remoteUntil
	case req.IsolationLevel == 1:
		p.Offset = b.lso
	}
	resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
	resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: req.Topics[0].Topic, Partitions: []kmsg.ListOffsetsResponseTopicPartition{p}}}
	return resp
}

func (b *broker) describeConfigs(req *kmsg.DescribeConfigsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
	resp.Resources = []kmsg.DescribeConfigsResponseResource{{ResourceName: b.topic, Configs: []kmsg.DescribeConfigsResponseResourceConfig{
		{Name: "cleanup.policy", Value: &b.policy}, {Name: "remote.storage.enable", Value: new(strconv.FormatBool(b.remoteUntil > 0))},
	}}}
	if b.policy == "denied" {
		resp.Resources = []kmsg.DescribeConfigsResponseResource{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}
	}
	return resp
}

// serve makes a fake cluster serve the log for every partition of a new topic.
func (b *broker) serve(t *testing.T, c *kafkatest.Cluster, partitions int32) {
	t.Helper()
	b.topic = c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c.Client(t))
	require.NoError(t, err)
	c.Fake().Control(func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		switch req := req.(type) {
		case *kmsg.FetchRequest:
			return b.fetch(req), nil, true
		case *kmsg.ListOffsetsRequest:
			return b.listOffsets(req), nil, true
		case *kmsg.DescribeConfigsRequest:
			return b.describeConfigs(req), nil, true
		case *kmsg.MetadataRequest:
			metadata.Version = req.Version
			for i := range metadata.Topics[0].Partitions {
				metadata.Topics[0].Partitions[i].LeaderEpoch = b.epoch
			}
			return metadata, nil, true
		}
		return nil, nil, false
	})
}

// longAbort has an aborted transaction that spans three segments, followed by a
// committed one of the same producer.
func longAbort() broker {
	return broker{
		segments: []log{
			{data(0, 1), data(2, 3).Txn(7)},
			{data(4, 4).Txn(8), commit(5, 8)},
			{abort(6, 7), data(7, 8).Txn(7), commit(9, 7)},
		},
		aborted: []abortedTxn{{7, 2, 6}}, lso: 10, hw: 10,
	}
}

// when returns a hook that changes the broker before the first matching Fetch request.
func when(committed bool, offset int64, change func(*broker)) func(*broker, bool, int64) {
	var once sync.Once
	return func(b *broker, c bool, o int64) {
		if c == committed && o == offset {
			once.Do(func() { change(b) })
		}
	}
}

// compact removes the aborted transaction of longAbort, with its marker.
func compact(b *broker) {
	b.segments[0] = b.segments[0][:1]
	b.segments[2] = b.segments[2][1:]
	b.aborted = nil
}

// onCommitted returns a hook that changes the first n read_committed responses.
func onCommitted(n int, change func(*partition)) func(bool, *partition) {
	return func(committed bool, p *partition) {
		if committed && n > 0 {
			n--
			change(p)
		}
	}
}

// emptyTail returns a change that adds offsets 10 to 19, without records.
func emptyTail(policy string, remoteUntil int64) func(*broker) {
	return func(b *broker) {
		b.policy = policy
		b.remoteUntil = remoteUntil
		b.lso = 20
		b.hw = 20
	}
}

// fenced returns a change to a log in which each transaction takes an offset before its first record.
func fenced(lso int64, batches ...batchtest.Entry) func(*broker) {
	return func(b *broker) {
		b.segments = []log{append(log{data(0, 9)}, batches...)}
		b.aborted = nil
		b.lso = lso
		b.hw = lastOffset(batches[len(batches)-1]) + 1
	}
}

// unmarked returns a change to a stable log that begins with a record of producer 7.
func unmarked(policy string, rest ...batchtest.Entry) func(*broker) {
	return func(b *broker) {
		end := log(rest).End()
		*b = broker{segments: []log{{data(0, 0).Txn(7)}, rest}, lso: end, hw: end, policy: policy}
	}
}

func duplicateList(p *partition) { p.AbortedTransactions = slices.Repeat(p.AbortedTransactions, 2) }

func TestVerdicts(t *testing.T) {
	kafkatest.Slow(t)
	const always = math.MaxInt
	for _, tt := range []struct {
		name        string
		change      func(*broker)
		from, until int64
		want        audit.Verdict
		rule        string // of the only finding
		transient   bool
		offset      int64
		undecided   string
	}{
		{name: "correct", change: func(*broker) {}, want: audit.Pass},
		{name: "window starts inside a batch", change: func(*broker) {}, from: 3, want: audit.Pass},
		{name: "window beyond the log", change: func(*broker) {}, from: 50, want: audit.Empty},
		{name: "missing entry, marker in a later segment", change: func(b *broker) { b.aborted = nil }, want: audit.Fail, rule: "U3", offset: 2},
		{name: "missing entry, marker beyond the window", change: func(b *broker) { b.aborted = nil }, until: 3, want: audit.Fail, rule: "U3", offset: 2},
		{name: "missing entry before the window", change: func(b *broker) { b.aborted = nil }, from: 4, want: audit.Pass},
		{name: "entry missing once", change: func(b *broker) {
			b.after = onCommitted(1, func(p *partition) { p.AbortedTransactions = nil })
		}, want: audit.Fail, transient: true, rule: "U3", offset: 2},
		{name: "entry missing only at the end of a response", change: func(b *broker) {
			b.segments = []log{slices.Concat(b.segments...)}
			b.after = onCommitted(always, func(p *partition) {
				if batches, _, _ := model.Parse(p.RecordBatches); len(batches) > 1 && batches[len(batches)-1].Base == 2 {
					p.AbortedTransactions = nil
				}
			})
		}, want: audit.Fail, rule: "U3", offset: 2},
		{name: "entry shifted into its first batch", change: func(b *broker) { b.aborted[0].first++ }, want: audit.Fail, rule: "U3", offset: 2},
		{
			name: "second entry for one transaction", change: func(b *broker) { b.aborted = append(b.aborted, abortedTxn{7, 3, 6}) },
			want: audit.Fail, rule: "U13", offset: 7,
		},
		{name: "stale entry", change: func(b *broker) { b.aborted[0].marker = 8 }, want: audit.Fail, rule: "U13", offset: 7},
		{name: "harmless extra entry", change: func(b *broker) { b.aborted = append(b.aborted, abortedTxn{99, 0, 9}) }, want: audit.Pass},
		{name: "duplicate entry", change: func(b *broker) { b.after = onCommitted(always, duplicateList) }, want: audit.Fail, rule: "U5", offset: 2},
		{name: "duplicate entry during a segment swap", change: func(b *broker) { b.after = onCommitted(1, duplicateList) }, want: audit.Fail, transient: true, rule: "U5", offset: 2},
		{name: "plain batch omitted", change: func(b *broker) {
			b.after = onCommitted(1, func(p *partition) { p.RecordBatches = b.segments[0][1:].Bytes() })
		}, want: audit.Fail, transient: true, rule: "U13", offset: 0},
		{name: "aborted batch omitted", change: func(b *broker) {
			b.before = when(true, 0, func(b *broker) {
				b.after = onCommitted(1, func(p *partition) {
					p.RecordBatches = slices.Concat(b.segments[0][:1], b.segments[1]).Bytes()
					p.AbortedTransactions = nil
				})
			})
		}, want: audit.Pass},
		{name: "other batch at read_committed", change: func(b *broker) {
			b.after = onCommitted(2, func(p *partition) { p.RecordBatches = log{data(0, 1).Txn(5)}.Bytes() })
		}, want: audit.Fail, transient: true, rule: "U11", offset: 0},
		{name: "corrupt batch", change: func(b *broker) {
			b.after = onCommitted(1, func(p *partition) { p.RecordBatches = batchtest.Flip(p.RecordBatches, 70) })
		}, want: audit.Fail, transient: true, rule: "U7", offset: 0, undecided: "offsets 0 to 9: stopped at a corrupt batch"},
		{name: "corrupt batch in the log", change: func(b *broker) {
			b.segments[0][0] = data(0, 1).Flip(70)
		}, want: audit.Fail, rule: "U7", offset: 0, undecided: "stopped at a corrupt batch"},
		{name: "always another batch at read_committed", change: func(b *broker) {
			b.after = onCommitted(always, func(p *partition) {
				p.RecordBatches = bytes.Replace(p.RecordBatches, data(0, 1).Bytes(), data(0, 1).Size(3).Bytes(), 1)
			})
		}, want: audit.Fail, rule: "U11", offset: 0},
		{name: "old message formats", change: func(b *broker) {
			b.segments[0][0] = batchtest.MessageV1(0, 1).Codec(batchtest.Gzip)
			b.segments = append(b.segments, log{batchtest.MessageV0(10, 10)})
			b.lso = 11
			b.hw = 11
		}, want: audit.Pass},

		{
			name: "open transaction before most of the window", change: func(b *broker) {
				b.segments = b.segments[:2]
				b.aborted = nil
				b.lso = 2
				b.hw = 6
			},
			want: audit.Inconclusive, undecided: "offsets 2 to 5: held back by the last stable offset",
		},
		{name: "open transaction before no other", change: func(b *broker) {
			b.segments = []log{b.segments[0], {data(4, 9)}}
			b.aborted = nil
			b.lso = 2
			b.hw = 10
		}, want: audit.Pass},
		{name: "open transaction late in the window", change: func(b *broker) {
			b.segments = append(b.segments, log{data(10, 10).Txn(9), data(11, 11).Txn(8), commit(12, 8)})
			b.lso = 10
			b.hw = 13
		}, want: audit.Pass},
		{
			name: "open transaction before the window", change: func(b *broker) {
				b.segments = b.segments[:2]
				b.aborted = nil
				b.lso = 2
				b.hw = 6
			},
			from: 4, want: audit.Inconclusive, undecided: "offsets 4 to 5: held back by the last stable offset",
		},
		{name: "open transaction at a log start inside its batch", change: func(b *broker) {
			b.segments = b.segments[:2]
			b.aborted = nil
			b.start = 3
			b.lso = 3
			b.hw = 6
		}, want: audit.Inconclusive, undecided: "offsets 3 to 5: held back by the last stable offset"},
		{
			name: "LSO beyond an open transaction", change: func(b *broker) {
				b.segments = b.segments[:2]
				b.aborted = nil
				b.lso = 6
				b.hw = 6
			},
			want: audit.Fail, rule: "U2b", offset: 2,
		},
		{name: "LSO beyond a transaction that aborts later", change: func(b *broker) {
			b.lso = 6
			b.hw = 6
			b.before = when(false, 0, func(b *broker) {
				b.lso = 10
				b.hw = 10
			})
		}, want: audit.Fail, transient: true, rule: "U2b", offset: 2},
		{name: "transaction ends during the audit", change: func(b *broker) {
			b.lso = 2
			b.hw = 6
			b.before = when(false, 0, func(b *broker) {
				b.lso = 10
				b.hw = 10
			})
		}, want: audit.Pass},
		{name: "LSO above the high watermark", change: func(b *broker) { b.lso++ }, want: audit.Fail, rule: "U1", offset: 10},
		{name: "LSO at a fence", change: fenced(10, data(11, 11).Txn(7)), want: audit.Pass},
		{name: "LSO after a fence", change: fenced(11, data(11, 11).Txn(7)), want: audit.Pass},
		{name: "LSO at a fence before a commit", change: fenced(11, data(12, 12).Txn(7), data(13, 13).Txn(8), commit(14, 7)), want: audit.Pass},
		{
			name: "LSO at the fence of an empty transaction", change: fenced(13, data(11, 11).Txn(7), commit(12, 7), data(14, 14)),
			want: audit.Inconclusive, undecided: "a transaction may have begun",
		},
		{
			name: "LSO stuck at a fence", change: fenced(10, data(11, 11).Txn(7), commit(12, 7), data(14, 14).Txn(8)),
			want: audit.Fail, rule: "L-02", offset: 10,
		},
		{
			name: "LSO at the only fence", change: fenced(10, data(11, 11)),
			want: audit.Inconclusive, undecided: "a transaction may have begun",
		},
		{name: "LSO at a fence after an empty transaction", change: fenced(12, abort(11, 7), data(13, 13), data(14, 14).Txn(8)), want: audit.Pass},
		{name: "LSO at a fence after compacted offsets", change: fenced(30, data(29, 29), data(31, 31).Txn(8)), want: audit.Pass},
		{
			name: "LSO at a fence in a transaction from before the window", from: 12,
			change: fenced(30, data(11, 11).Txn(7), data(12, 29), data(31, 31).Txn(7), data(32, 32).Txn(8), commit(33, 7)),
			want:   audit.Inconclusive, undecided: "a transaction may have begun",
		},
		{
			name: "LSO stuck in compacted offsets", want: audit.Fail, rule: "L-02", offset: 10,
			change: fenced(10, data(12, 12).Txn(7), commit(13, 7), data(14, 14).Txn(7)),
		},
		{
			name: "LSO stuck in a gap, after a transaction without a fence", want: audit.Fail, rule: "L-02", offset: 12,
			change: fenced(12, data(10, 10).Txn(7), commit(11, 7), data(13, 13), data(14, 14).Txn(8)),
		},
		{
			name: "LSO in more offsets than there are transactions", change: fenced(10, data(15, 15).Txn(7)),
			want: audit.Inconclusive, undecided: "a transaction may have begun",
		},
		{name: "fence at the end", change: func(b *broker) { b.hw++ }, want: audit.Inconclusive, undecided: "Fetch at offset 10: the broker returns no data at or above"},
		{name: "no markers", change: unmarked("delete", data(2, 2)), want: audit.Inconclusive, undecided: "may remove markers"},
		{name: "no markers and no ACL", change: unmarked("denied", data(2, 2)), want: audit.Inconclusive, undecided: "may remove markers"},
		{
			name: "markers only in a later epoch", change: unmarked("delete", data(2, 2).Txn(7).Epoch(5), commit(3, 7).Epoch(5)),
			want: audit.Inconclusive, undecided: "may remove markers",
		},
		{name: "markers only in an aborted tail", change: func(b *broker) {
			unmarked("delete", data(2, 2).Txn(7), abort(3, 7))(b)
			b.aborted = []abortedTxn{{7, 2, 3}}
		}, want: audit.Inconclusive, undecided: "may remove markers"},
		{name: "marker lost to compaction", change: unmarked("compact", data(2, 2)), want: audit.Fail, rule: "U2b"},
		{name: "marker lost after another", change: unmarked("delete", commit(1, 8), data(3, 3)), want: audit.Fail, rule: "U2b"},
		{name: "stuck LSO", change: func(b *broker) { b.lso = 2 }, want: audit.Fail, rule: "L-02", offset: 2, undecided: "offsets 2 to 9: held back"},

		{name: "compaction between the two reads", change: func(b *broker) {
			b.before = when(true, 0, func(b *broker) { b.segments[0] = b.segments[0][1:] })
		}, want: audit.Pass},
		{name: "compaction before every read", change: func(b *broker) {
			b.segments = []log{nil}
			b.aborted = nil
			b.lso = 100
			b.hw = 100
			for o := range b.hw {
				b.segments[0] = append(b.segments[0], data(o, o))
			}
			b.before = func(b *broker, committed bool, _ int64) {
				if committed {
					b.segments[0] = b.segments[0][1:]
				}
			}
		}, want: audit.Pass},
		{name: "compaction removes a marker before it is read", change: func(b *broker) { b.before = when(false, 4, compact) }, want: audit.Pass},
		{name: "compaction removes the producer's last marker", change: func(b *broker) {
			b.segments[2] = log{abort(6, 7), data(7, 9)}
			b.before = when(false, 4, compact)
		}, want: audit.Pass},
		{name: "emptied batches", change: func(b *broker) {
			b.segments[0][1] = batchtest.Empty(2, 3).Txn(7)
			b.segments[2][0] = batchtest.EmptyControl(6, 7)
			b.aborted = nil
		}, want: audit.Pass},
		{name: "new leader has compacted less", change: func(b *broker) {
			b.before = when(false, 4, func(b *broker) {
				compact(b)
				b.before = when(false, 3, func(b *broker) {
					b.segments = longAbort().segments
					b.aborted = longAbort().aborted
					b.epoch++
				})
			})
		}, want: audit.Pass},
		{name: "retention before the audit", change: func(b *broker) { b.start = 4 }, want: audit.Pass},
		{
			name: "retention overtakes the audit", change: func(b *broker) { b.before = when(false, 4, func(b *broker) { b.start = 7 }) },
			want: audit.Inconclusive, undecided: "offsets 2 to 6: deleted during the audit",
		},
		{name: "slow tiered storage", change: func(b *broker) { b.after = onCommitted(30, func(p *partition) { p.RecordBatches = nil }) }, want: audit.Pass},
		{
			name: "stalled tiered storage", change: func(b *broker) { b.after = onCommitted(always, func(p *partition) { p.RecordBatches = nil }) },
			want: audit.Inconclusive, undecided: "offsets 0 to 9: Fetch at offset 0: no progress for 1m0s: the broker returns no data",
		},
		{name: "compacted tail", change: emptyTail("compact,delete", 0), want: audit.Pass},
		{name: "window in a compacted tail", change: emptyTail("compact", 0), from: 12, want: audit.Empty},
		{name: "local tail of an unknown policy", change: emptyTail("denied", 10), want: audit.Pass},
		{name: "remote tail of an unknown policy", change: emptyTail("denied", 11), want: audit.Inconclusive, undecided: "tiered storage may"},
		{name: "remote tail of a compacted topic", change: emptyTail("compact", 11), want: audit.Inconclusive, undecided: "tiered storage may"},
		{name: "lost tail", change: emptyTail("delete", 0), want: audit.Inconclusive, undecided: "is not tiered"},
		{name: "tail compacted between the two reads", change: func(b *broker) {
			b.before = when(true, 6, func(b *broker) {
				b.segments = []log{b.segments[0][:1], b.segments[1]}
				b.aborted = nil
			})
			b.policy = "compact"
		}, want: audit.Pass},
		{name: "compacted topic withheld at read_committed", change: func(b *broker) {
			b.policy = "compact"
			b.after = onCommitted(always, func(p *partition) { p.RecordBatches = nil })
		}, want: audit.Inconclusive, undecided: "the broker returns no data"},
		{name: "missing ACL", change: func(b *broker) {
			b.after = func(_ bool, p *partition) { p.ErrorCode = kerr.TopicAuthorizationFailed.Code }
		}, want: audit.Inconclusive, undecided: "TOPIC_AUTHORIZATION_FAILED"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				b := longAbort()
				tt.change(&b)
				b.serve(t, c, 1)
				w := audit.Window{Topic: b.topic, From: tt.from, Until: tt.until}
				if w.Until == 0 {
					w.Until = 100
				}
				var progress int64
				r := audit.Run(t.Context(), c.Client(t), []audit.Window{w}, audit.Options{OnProgress: func(n int64) { progress += n }})[0]
				require.Equal(t, tt.want, r.Verdict, "%+v", r)
				require.Equal(t, w.Until-w.From, progress)
				if tt.rule != "" {
					findings := slices.Concat(r.Findings, r.TransientFindings)
					require.Len(t, findings, 1)
					require.Equal(t, tt.transient, len(r.Findings) == 0)
					require.Equal(t, tt.rule, findings[0].Rule)
					require.Equal(t, tt.offset, findings[0].Offset)
				}
				if tt.undecided == "" {
					require.Empty(t, r.Undecided)
				} else {
					require.Len(t, r.Undecided, 1)
					require.Contains(t, r.Undecided[0], tt.undecided)
				}
			})
		})
	}
}

func TestRereadCountsOnce(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		b, failed := longAbort(), false
		b.after = func(_ bool, p *partition) {
			if batches, _, _ := model.Parse(p.RecordBatches); !failed && len(batches) > 0 && batches[0].Base == 6 {
				failed = true
				p.ErrorCode = kerr.OffsetOutOfRange.Code
			}
		}
		b.serve(t, c, 1)
		r := audit.Run(t.Context(), c.Client(t), whole(b.topic), audit.Options{})[0]
		require.True(t, failed)
		require.Equal(t, audit.Pass, r.Verdict)
		require.Equal(t, [3]int64{7, 2, 1}, [3]int64{r.Records, r.Committed, r.Aborted})
	})
}

func TestHeldBackDataIsNotCounted(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		b := broker{segments: []log{{data(0, 9), data(10, 10).Txn(9), data(11, 11).Txn(8), abort(12, 8)}}, lso: 10, hw: 13}
		b.serve(t, c, 1)
		r := audit.Run(t.Context(), c.Client(t), whole(b.topic), audit.Options{})[0]
		require.Equal(t, [3]int64{10, 0, 3}, [3]int64{r.Records, r.Aborted, r.HeldBack})
	})
}

func TestStopsAfterMaxFindings(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		b := broker{segments: []log{nil}, lso: 100, hw: 100}
		for o := int64(0); o < 100; o += 2 {
			b.segments[0] = append(b.segments[0], data(o, o).Txn(7), abort(o+1, 7))
		}
		b.serve(t, c, 1)
		r := audit.Run(t.Context(), c.Client(t), whole(b.topic), audit.Options{})[0]
		require.Len(t, r.Findings, audit.MaxFindings)
		require.Equal(t, []string{"offsets 0 to 99: stopped after 10 findings"}, r.Undecided)
	})
}

func TestOutageCostsOneTimeout(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		b := longAbort()
		b.after = func(_ bool, p *partition) { p.ErrorCode = kerr.KafkaStorageError.Code }
		b.serve(t, c, 10)
		var windows []audit.Window
		for p := range int32(10) {
			windows = append(windows, audit.Window{Topic: b.topic, Partition: p, Until: 10})
		}
		began, stalls := time.Now(), 0
		results := audit.Run(t.Context(), c.Client(t), windows, audit.Options{Parallel: 1, OnStall: func(audit.Window, error) { stalls++ }})
		require.Less(t, time.Since(began), 2*audit.DefaultTimeout) // virtual time
		require.Positive(t, stalls)
		for _, r := range results {
			require.Contains(t, r.Undecided[0], "KAFKA_STORAGE_ERROR")
		}
	})
}

func TestRejectedConnectionsAreNotRetried(t *testing.T) {
	noToken := errors.New("no token")
	for _, rejection := range []error{
		&tls.CertificateVerificationError{Err: errors.New("unknown authority")},
		tls.RecordHeaderError{Msg: "not TLS"},
		&net.OpError{Op: "remote error", Err: errors.New("bad certificate")},
		kerr.SaslAuthenticationFailed,
		noToken,
	} {
		bubble.Test(t, func(t *testing.T) {
			client, err := kgo.NewClient(kgo.RequestRetries(0), kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, rejection }))
			require.NoError(t, err)
			defer client.Close()
			began := time.Now()
			r := audit.Run(t.Context(), client, whole("t"), audit.Options{IsFatal: func(err error) bool { return errors.Is(err, noToken) }})[0]
			require.Contains(t, r.Undecided[0], rejection.Error())
			require.Less(t, time.Since(began), time.Second, rejection)
		})
	}
}

func TestInterruptIsInconclusive(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		b := longAbort()
		b.before = when(false, 4, func(*broker) { cancel() })
		b.serve(t, c, 1)
		r := audit.Run(ctx, c.Client(t), whole(b.topic), audit.Options{})[0]
		require.Equal(t, []string{"offsets 2 to 9: interrupted"}, r.Undecided)
	})
}

// Every chunk opens a transaction that ends only in the last one.
func TestHeapDoesNotGrowWithTheWindow(t *testing.T) {
	const chunks, chunkSize = 50, 100_000
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		var markers log
		for id := range int64(chunks) {
			markers = append(markers, commit(chunks+id, id))
		}
		b := broker{lso: 2 * chunks, hw: 2 * chunks}
		b.before = func(b *broker, _ bool, offset int64) {
			b.segments = []log{markers}
			if offset < chunks {
				b.segments = []log{{data(offset, offset).Txn(offset).Size(chunkSize)}}
			}
		}
		b.serve(t, c, 1)
		var position int64
		var live []int64
		r := audit.Run(t.Context(), c.Client(t), whole(b.topic), audit.Options{OnProgress: func(n int64) {
			position += n
			if position == chunks/10 || position == chunks {
				var stats runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&stats)
				live = append(live, int64(stats.HeapAlloc))
			}
		}})[0]
		require.Equal(t, audit.Pass, r.Verdict, "%+v", r)
		require.EqualValues(t, chunks, r.Committed)
		require.Less(t, live[1]-live[0], int64(10*chunkSize))
	})
}

func TestOverall(t *testing.T) {
	overall := func(verdicts ...audit.Verdict) audit.Verdict {
		var results []audit.Result
		for _, v := range verdicts {
			results = append(results, audit.Result{Verdict: v})
		}
		return audit.Overall(results)
	}
	require.Equal(t, audit.Pass, overall(audit.Pass, audit.Empty))
	require.Equal(t, audit.Inconclusive, overall(audit.Empty))
	require.Equal(t, audit.Inconclusive, overall(audit.Pass, audit.Inconclusive))
	require.Equal(t, audit.Fail, overall(audit.Inconclusive, audit.Fail))
}
