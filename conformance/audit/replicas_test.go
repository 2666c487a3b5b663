package audit_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// replicated serves a scripted log from each broker, for every partition of a topic.
type replicated struct {
	brokers    [3]broker
	leader     int32
	inSync     []int32 // nil stands for all
	partitions int32

	// fetch, if not nil, replaces the brokers' responses.
	fetch func(node int32, req *kmsg.FetchRequest) partition
}

func replicate(b func() broker) *replicated { return &replicated{brokers: [3]broker{b(), b(), b()}} }

func (r *replicated) elect(leader int32) {
	r.leader = leader
	for i := range r.brokers {
		r.brokers[i].epoch++
	}
}

func (r *replicated) serve(t *testing.T, c *kafkatest.Cluster) (topic string) {
	t.Helper()
	topic = c.Topic(t, kafkatest.TopicConfig{Partitions: r.partitions, Replication: 3})
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c.Client(t))
	require.NoError(t, err)
	c.Fake().Control(func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		node := c.Fake().CurrentNode()
		b := &r.brokers[node]
		b.topic = topic
		switch req := req.(type) {
		case *kmsg.FetchRequest:
			resp := b.fetch(req).(*kmsg.FetchResponse)
			if r.fetch != nil {
				resp.Topics[0].Partitions[0] = r.fetch(node, req)
			}
			return resp, nil, true
		case *kmsg.ListOffsetsRequest:
			resp := b.listOffsets(req).(*kmsg.ListOffsetsResponse)
			if node != r.leader && req.ReplicaID != -2 {
				resp.Topics[0].Partitions[0].ErrorCode = kerr.NotLeaderForPartition.Code
			}
			return resp, nil, true
		case *kmsg.DescribeConfigsRequest:
			return b.describeConfigs(req), nil, true
		case *kmsg.MetadataRequest:
			return r.describe(*metadata), nil, true
		}
		return nil, nil, false
	})
	return topic
}

func (r *replicated) describe(resp kmsg.MetadataResponse) kmsg.Response {
	resp.Topics = slices.Clone(resp.Topics)
	resp.Topics[0].Partitions = slices.Clone(resp.Topics[0].Partitions)
	for i := range resp.Topics[0].Partitions {
		p := &resp.Topics[0].Partitions[i]
		p.Leader = r.leader
		p.LeaderEpoch = r.brokers[0].epoch
		if r.inSync != nil {
			p.ISR = r.inSync
		}
	}
	return &resp
}

// audit runs an audit of the offsets [from, until) on virtual time.
func (r *replicated) audit(t *testing.T, replicas bool, from, until int64) (result audit.Result) {
	t.Helper()
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		var progress atomic.Int64
		windows := []audit.Window{{Topic: r.serve(t, c), From: from, Until: until}}
		result = audit.Run(t.Context(), c.Client(t), windows, audit.Options{Replicas: replicas, OnProgress: func(n int64) { progress.Add(n) }})[0]
		require.Equal(t, until-from, progress.Load())
	})
	return result
}

// outline formats each finding as "RULE broker@offset known-fault".
func outline(r audit.Result) string {
	var findings []string
	for _, f := range r.Findings {
		findings = append(findings, strings.TrimSpace(fmt.Sprintf("%s %d@%d %s", f.Rule, f.Broker, f.Offset, f.KnownFault)))
	}
	return strings.Join(findings, ", ")
}

func put(offset int64, key string) batchtest.Batch {
	return data(offset, offset).With(batchtest.Record{Offset: offset, Key: []byte(key), Value: []byte{}})
}

func tombstone(offset int64, key string) batchtest.Batch {
	return data(offset, offset).With(batchtest.Record{Offset: offset, Key: []byte(key)})
}

// holding returns a broker with a segment for each entry, and a last record at offset 19.
func holding(entries log) broker {
	b := broker{lso: 20, hw: 20, policy: "compact"}
	for _, e := range slices.Concat(entries, log{put(19, "end")}) {
		b.segments = append(b.segments, log{e})
	}
	return b
}

// The holder may have missed a tombstone, or the others may have skipped the record.
func TestNoSideOfAnOpenDifferenceHasPassed(t *testing.T) {
	r := replicate(func() broker { return holding(nil) })
	r.brokers[2] = holding(log{put(0, "k")})
	result := r.audit(t, true, 0, 20)
	require.Equal(t, []int32{0, 1, 2}, result.Findings[0].Suspects)
	require.Empty(t, result.PassedReplicas)
}

// An operator makes these replicas lead.
func TestOnlyHealthyReplicasHavePassed(t *testing.T) {
	for name, change := range map[string]func(*replicated){
		"its own finding": func(r *replicated) { r.brokers[2] = holding(log{put(0, "k").Txn(7), abort(1, 7)}) },
		"the comparison's finding": func(r *replicated) {
			r.brokers[0] = holding(log{put(18, "k")})
			r.brokers[1] = holding(log{put(18, "k")})
		},
		"a lost marker explains the difference": func(r *replicated) {
			next := commit(4, 7).Epoch(2)
			r.brokers[0] = holding(log{next})
			r.brokers[1] = holding(log{next})
			r.brokers[2] = holding(log{put(1, "k").Txn(7).Epoch(0), next})
		},
		"out of sync": func(r *replicated) { r.inSync = []int32{0, 1} },
		"inconclusive": func(r *replicated) {
			r.brokers[2].after = func(_ bool, p *partition) { p.ErrorCode = kerr.KafkaStorageError.Code }
		},
	} {
		r := replicate(func() broker { return holding(nil) })
		change(r)
		require.Equal(t, []int32{0, 1}, r.audit(t, true, 0, 20).PassedReplicas, name)
	}
}

func TestReplicaVerdicts(t *testing.T) {
	kafkatest.Slow(t)
	k, lost := put(1, "k"), put(1, "k").Txn(7).Epoch(0)
	next := log{put(5, "n").Txn(7).Epoch(1), commit(6, 7).Epoch(2)}
	sameEpoch := log{put(5, "n").Txn(7).Epoch(0), commit(6, 7).Epoch(0)}
	keyless := data(1, 1).With(batchtest.Record{Offset: 1, Value: []byte("v")})
	stuck := func(r *replicated) { r.brokers[2].lso = 1 }
	policy := func(p string) func(*replicated) { return func(r *replicated) { r.brokers[0].policy = p } }
	// inComparison changes broker 2 when the comparison has read its first record.
	inComparison := func(change func(*replicated)) func(*replicated) {
		return func(r *replicated) {
			r.brokers[0].before = when(true, 20, func(*broker) {
				r.brokers[2].before = when(false, 2, func(*broker) { change(r) })
			})
		}
	}
	for _, tt := range []struct {
		name                string
		others, third       log // of the brokers 0 and 1, and of broker 2
		change              func(*replicated)
		from, until         int64
		findings, undecided string
	}{
		{name: "equal", others: next, third: next},
		{name: "follower lacks an entry", third: log{put(0, "k").Txn(7), abort(1, 7)}, findings: "U3 2@0"},
		{name: "follower never lists a transaction", third: log{lost, abort(2, 7), put(3, "n").Txn(8), commit(4, 8)}, until: 3, change: func(r *replicated) {
			r.brokers[2].segments = []log{slices.Concat(r.brokers[2].segments...)}
		}, findings: "U3 2@1"},

		{name: "lost marker", others: next, third: append(log{lost}, next...), findings: "AU1 2@1 lost-marker, AU2 2@1"},
		{name: "lost marker beyond the window", others: next, third: append(log{lost}, next...), until: 2, findings: "AU1 2@1 lost-marker, AU2 2@1"},
		{name: "lost marker before the window", others: next, third: append(log{lost}, next...), from: 2},
		{name: "lost marker without rising epochs", others: sameEpoch, third: append(log{lost}, sameEpoch...), findings: "AU2 2@1"},
		{name: "lost marker before a compacted transaction", third: log{lost, next[1]}, findings: "AU1 2@1 lost-marker, AU2 2@1"},
		{name: "two outcomes", others: log{lost, commit(2, 7), abort(6, 7)}, third: log{lost, abort(6, 7)}, change: func(r *replicated) {
			r.brokers[2].aborted = []abortedTxn{{7, 1, 6}}
		}, until: 2, findings: "AU1 2@1 lost-marker"},
		{name: "emptied marker", third: log{lost, batchtest.EmptyControl(2, 7)}, change: stuck, findings: "AU1 2@1 lost-marker, AU3 2@1 lost-marker", undecided: "held back"},
		{name: "stuck follower", third: log{lost}, change: stuck, findings: "AU3 2@1 lost-marker", undecided: "held back"},
		{name: "stuck before the window", third: log{lost}, change: stuck, from: 5, findings: "AU3 2@1 lost-marker", undecided: "broker 2: offsets 5 to 19: held back"},
		{name: "stuck leader", third: log{lost}, change: func(r *replicated) {
			stuck(r)
			r.elect(2)
		}, findings: "AU3 2@1 lost-marker", undecided: "held back"},
		{name: "stuck without a transaction", others: log{k}, third: log{k}, change: stuck, findings: "L-02 2@1, AU3 2@1", undecided: "held back"},
		{name: "follower passes an open transaction", others: log{put(0, "a"), lost}, third: log{put(0, "a"), lost}, change: func(r *replicated) {
			r.brokers[0].lso = 1
			r.brokers[1].lso = 1
		}, findings: "U2b 2@1"},
		{name: "follower's high watermark lags", third: log{k}, others: log{k}, until: 2, change: func(r *replicated) {
			r.brokers[2].after = onCommitted(80, func(p *partition) {
				p.HighWatermark = 2
				p.LastStableOffset = 2
			})
		}},
		{name: "emptied during the comparison", others: log{commit(2, 7)}, third: log{lost, commit(2, 7)}, change: inComparison(func(r *replicated) {
			r.brokers[2] = holding(log{batchtest.Empty(1, 1).Txn(7)})
		})},
		{name: "aborted value is compacted during the search for it", others: append(log{tombstone(3, "k")}, sameEpoch...), third: append(log{lost, abort(2, 7)}, sameEpoch...), change: func(r *replicated) {
			r.brokers[2].aborted = []abortedTxn{{7, 1, 2}}
			inComparison(func(r *replicated) {
				r.brokers[2].before = when(false, 2, func(b *broker) { *b = holding(sameEpoch) })
			})(r)
		}},
		{name: "retention has moved the LSO of others", others: log{lost}, third: log{lost}, change: func(r *replicated) {
			stuck(r)
			for i := range 2 {
				r.brokers[i].start = 5
				r.brokers[i].lso = 5
			}
		}, undecided: "held back"},

		{name: "missed tombstone", third: log{k}, findings: "AU2 2@1"},
		{name: "follower lacks a record", others: log{put(18, "k")}, findings: "AU2 2@18"},
		{name: "two have missed a tombstone", others: log{k}, findings: "AU2 0@1"},
		{name: "missed tombstone that others still hold", others: log{tombstone(2, "k")}, third: log{k}, findings: "AU2 2@2"},
		{name: "aborted tombstone", others: append(log{k}, sameEpoch...), third: append(log{k, tombstone(2, "k").Txn(7).Epoch(0)}, sameEpoch...), findings: "AU2 2@2"},
		{name: "aborted tombstone, compacted", others: append(log{k}, sameEpoch...), third: append(log{tombstone(2, "k").Txn(7).Epoch(0)}, sameEpoch...), findings: "AU2 2@2"},
		{name: "replaced, but not compacted", others: log{k, put(9, "k")}, third: log{put(9, "k")}, change: policy("delete"), undecided: "broker 2 lacks records"},
		{name: "follower lacks a part of a batch", others: log{data(16, 18)}, third: log{data(16, 18).Keep(16, 18)}, findings: "AU2 2@17"},
		{name: "that part is before the window", others: log{data(1, 3)}, third: log{data(1, 3).Keep(1, 3)}, from: 3},
		{name: "replaced beyond the window", others: log{put(9, "k")}, third: log{k, put(9, "k")}, until: 3},
		{name: "replaced by an aborted record", third: log{k, put(2, "k").Txn(7), abort(3, 7)}, change: func(r *replicated) {
			r.brokers[2].aborted = []abortedTxn{{7, 2, 3}}
		}, findings: "AU2 2@1"},
		{name: "replaced before its commit", others: log{put(2, "k")}, third: log{lost, put(2, "k"), commit(3, 7)}},
		{name: "expired tombstone", third: log{k, tombstone(2, "k"), tombstone(3, "j")}},
		{name: "below another log start", third: log{k}, change: func(r *replicated) { r.brokers[1].start = 2 }},
		{name: "compacted during the comparison", third: log{k, tombstone(2, "k")}, change: inComparison(func(r *replicated) { r.brokers[2] = holding(nil) })},
		{name: "expired during the comparison", third: log{k}, change: inComparison(func(r *replicated) { r.brokers[2].start = 5 })},
		{name: "expired before the second read", third: log{k}, change: inComparison(func(r *replicated) {
			r.brokers[0].start = 5
			r.brokers[1].start = 5
		})},
		{name: "election during the comparison", third: log{k}, change: inComparison(func(r *replicated) { r.elect(1) }), findings: "AU2 2@1"},
		{name: "no key, compacted", third: log{keyless}},
		{name: "no key, not compacted", others: log{keyless}, change: policy("delete"), findings: "AU2 2@1"},
		{name: "no key, unknown policy", third: log{keyless}, change: policy("denied"), undecided: "without a key"},
		{name: "other record", others: log{k}, third: log{put(1, "x")}, findings: "AU2 2@1", undecided: "diverge"},
		{name: "other batch", others: log{k}, third: log{data(0, 2)}, findings: "AU2 2@1", undecided: "diverge"},
		{name: "other marker", others: log{commit(1, 7)}, third: log{abort(1, 7)}, findings: "AU2 2@1", undecided: "diverge"},

		{name: "out of sync", change: func(r *replicated) { r.inSync = []int32{0, 1} }, undecided: "broker 2: the replica is not in sync"},
		{name: "one refuses consumers", third: log{k}, change: func(r *replicated) {
			r.brokers[1].after = func(_ bool, p *partition) { p.ErrorCode = kerr.NotLeaderForPartition.Code }
		}, findings: "AU2 2@1", undecided: "from follower 1: no progress"},
		{name: "one fails during the comparison", third: log{k}, change: inComparison(func(r *replicated) {
			r.brokers[1].after = func(_ bool, p *partition) { p.ErrorCode = kerr.KafkaStorageError.Code }
		}), findings: "AU2 2@1", undecided: "KAFKA_STORAGE_ERROR"},
		{name: "slow remote storage on a follower", change: func(r *replicated) {
			r.brokers[2] = broker{lso: 20, hw: 20, policy: "denied", remoteUntil: 20}
		}, undecided: "tiered storage may"},
		{name: "compacted tail on a follower", change: func(r *replicated) {
			*r = *replicate(func() broker { return broker{segments: []log{{k}}, lso: 20, hw: 20, policy: "denied"} })
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := &replicated{brokers: [3]broker{holding(tt.others), holding(tt.others), holding(tt.third)}}
			if tt.change != nil {
				tt.change(r)
			}
			result := r.audit(t, true, tt.from, cmp.Or(tt.until, 100))
			require.Equal(t, tt.findings, outline(result), "%+v", result)
			require.Equal(t, tt.undecided == "", len(result.Undecided) == 0, result.Undecided)
			require.Contains(t, fmt.Sprint(result.Undecided), tt.undecided)
			require.Equal(t, tt.findings+tt.undecided == "", result.Verdict == audit.Pass)
		})
	}
}

func TestUnreadablePolicyIsReportedAsAnAssumption(t *testing.T) {
	for policy, assumed := range map[string]bool{"compact": false, "denied": true} {
		r := &replicated{brokers: [3]broker{holding(nil), holding(nil), holding(log{put(1, "end")})}}
		r.brokers[0].policy = policy
		result := r.audit(t, true, 0, 20)
		require.Equal(t, audit.Pass, result.Verdict)
		require.Equal(t, assumed, result.AssumedCompaction)
	}
}

func TestLeaderAloneShowsAMissingMarker(t *testing.T) {
	first := put(1, "k").Txn(7).Epoch(0)
	for name, tt := range map[string]struct {
		log  log
		want string
	}{
		"rising epochs":        {log{first, put(3, "n").Txn(7).Epoch(1), commit(4, 7).Epoch(1)}, "AU1 0@1 lost-marker"},
		"emptied second batch": {log{first, batchtest.Empty(3, 3).Txn(7).Epoch(1), commit(4, 7).Epoch(1)}, "AU1 0@1 lost-marker"},
		"emptied first batch":  {log{batchtest.Empty(1, 1).Txn(7).Epoch(0), put(3, "n").Txn(7).Epoch(1), commit(4, 7).Epoch(1)}, ""},
		"no gap":               {log{first, put(2, "n").Txn(7).Epoch(1), commit(3, 7).Epoch(2)}, "AU1 0@1 unwritten-marker"},
		"late commit, no gap":  {log{first, commit(2, 7).Epoch(2)}, ""},
		"its own marker":       {log{first, commit(4, 7).Epoch(1)}, ""},
	} {
		r := replicate(func() broker { return holding(tt.log) })
		r.brokers[1].before = func(*broker, bool, int64) { t.Error("a follower was read") }
		result := r.audit(t, false, 0, 20)
		require.Equal(t, tt.want, outline(result), name)
		require.Equal(t, 2, result.UncheckedReplicas)
	}
}

func TestLastingUnknownServerErrorCostsOneWait(t *testing.T) {
	const partitions = 48
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
		var windows []audit.Window
		for p := range int32(partitions) {
			c.Produce(t, topic, p, kafkatest.Values("a"))
			windows = append(windows, audit.Window{Topic: topic, Partition: p, Until: 1})
			if p%3 == 0 {
				c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: topic, Partitions: []int32{p}, Err: kerr.UnknownServerError, Count: -1})
			}
		}
		began := time.Now()
		for p, result := range audit.Run(t.Context(), c.Client(t), windows, audit.Options{}) {
			require.Equal(t, p%3 != 0, result.Verdict == audit.Pass, "%+v", result)
		}
		require.WithinRange(t, time.Now(), began.Add(10*time.Second), began.Add(15*time.Second)) // virtual time
	})
}

func TestUnreachableFollowerCostsOneTimeout(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		r := &replicated{brokers: [3]broker{holding(nil), holding(nil), holding(log{put(1, "k")})}, partitions: 100}
		topic := r.serve(t, c)
		var windows []audit.Window
		for p := range r.partitions {
			windows = append(windows, audit.Window{Topic: topic, Partition: p, Until: 20})
		}
		defer c.Silence(1)()
		began := time.Now()
		for _, result := range audit.Run(t.Context(), c.Client(t), windows, audit.Options{Replicas: true}) {
			require.Equal(t, "AU2 2@1", outline(result))
			require.Contains(t, result.Undecided[0], "broker 1: ")
		}
		require.Less(t, time.Since(began), 2*audit.DefaultTimeout) // virtual time
	})
}

func TestTooManyDifferentKeysAreInconclusive(t *testing.T) {
	kafkatest.SkipIfShort(t, "compares a million records")
	const keys, perBatch = 600_000, 20_000
	batches := map[int64][]byte{}
	for base := int64(0); base < 2*keys; base += perBatch {
		batches[base] = data(base, base+perBatch-1).Each(func(r batchtest.Record) batchtest.Record {
			return batchtest.Record{Offset: r.Offset, Key: fmt.Append(nil, r.Offset%keys), Value: []byte{}}
		}).Bytes()
	}
	r := replicate(func() broker { return broker{lso: 2 * keys, hw: 2 * keys, policy: "compact"} })
	r.fetch = func(node int32, req *kmsg.FetchRequest) partition {
		offset := req.Topics[0].Partitions[0].FetchOffset
		if node < 2 { // these have compacted the first half
			offset = max(offset, keys)
		}
		return partition{HighWatermark: 2 * keys, LastStableOffset: 2 * keys, RecordBatches: batches[offset-offset%perBatch]}
	}
	result := r.audit(t, true, 0, 2*keys)
	require.Equal(t, audit.Inconclusive, result.Verdict)
	require.Contains(t, result.Undecided[0], "offsets 520000 to 1199999: not compared")
	require.Equal(t, audit.Pass, r.audit(t, true, 520_000, 2*keys).Verdict)
}
