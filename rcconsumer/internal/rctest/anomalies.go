package rctest

import (
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// AnomalyCase is a log, its wrong aborted transactions, and what a consumer must make of them.
type AnomalyCase struct {
	Name              string
	Log               batchtest.Log
	Aborted           []kmsg.FetchResponseTopicPartitionAbortedTransaction
	MaxBatches        int
	trustsList        bool // by default, the consumer would be right or stop
	Want              []int64
	Next              int64
	Anomaly           rcconsumer.Anomaly
	WantBeforeFailure []int64 // offsets returned before the error under AnomalyFail
}

// Option returns the option that the case needs.
func (c *AnomalyCase) Option() kgo.Opt {
	if c.trustsList {
		return TrustList
	}
	return kgo.WithHooks()
}

// AnomalyCases returns logs that contradict the aborted transactions in the
// response. Sources: AutoMQ/automq#754 and nisshi-io/nisshi#689 (missing
// transactions), KAFKA-7866 and linkedin/kafka#267 (stale and duplicate ones).
func AnomalyCases() []AnomalyCase {
	entry := func(kind string) rcconsumer.Anomaly {
		return rcconsumer.Anomaly{Kind: kind, Topic: Topic, Offset: 2, ProducerID: 1}
	}
	leaked := entry(rcconsumer.AnomalyKindLeaked)
	leaked.MarkerOffset = 4
	return []AnomalyCase{
		{
			Name: "missing",
			Log: batchtest.Log{
				batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(1), batchtest.Abort(4, 1), batchtest.Data(5, 5),
			},
			Aborted: batchtest.Aborted(), Want: []int64{0, 1, 5}, Next: 6,
			Anomaly: entry(rcconsumer.AnomalyKindMissing), WantBeforeFailure: []int64{0, 1},
		},
		{
			Name: "contradicted",
			Log: batchtest.Log{
				batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(1), batchtest.Commit(4, 1), batchtest.Data(5, 5),
			},
			Aborted: batchtest.Aborted(1, 2), Want: []int64{0, 1, 2, 3, 5}, Next: 6,
			Anomaly: entry(rcconsumer.AnomalyKindContradicted), WantBeforeFailure: []int64{0, 1},
		},
		{
			Name: "duplicate",
			Log: batchtest.Log{
				batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(1), batchtest.Abort(4, 1), batchtest.Data(5, 5),
			},
			Aborted: batchtest.Aborted(1, 2, 1, 2), Want: []int64{0, 1, 5}, Next: 6,
			Anomaly: entry(rcconsumer.AnomalyKindDuplicate),
		},
		{
			Name: "missing, in several responses",
			Log: batchtest.Log{
				batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(1), batchtest.Abort(4, 1), batchtest.Data(5, 5),
			},
			MaxBatches: 1, Want: []int64{0, 1, 5}, Next: 6,
			Anomaly: entry(rcconsumer.AnomalyKindMissing), WantBeforeFailure: []int64{0, 1},
		},
		{
			Name: "leaked", trustsList: true,
			Log: batchtest.Log{
				batchtest.Data(0, 1), batchtest.Data(2, 3).Txn(1), batchtest.Abort(4, 1), batchtest.Data(5, 5),
			},
			Aborted: batchtest.Aborted(), MaxBatches: 1, Want: []int64{0, 1, 2, 3, 5}, Next: 6,
			Anomaly: leaked, WantBeforeFailure: []int64{0, 1, 2, 3},
		},
		{
			Name: "unmarked", trustsList: true, Log: TwoEpochs(batchtest.Commit), Want: []int64{0, 1, 2, 3, 5}, Next: 6,
			Anomaly: entry(rcconsumer.AnomalyKindUnmarked), WantBeforeFailure: []int64{0, 1, 2, 3},
		},
		{
			Name: "unmarked, in several responses", trustsList: true, Log: TwoEpochs(batchtest.Commit), MaxBatches: 1, Want: []int64{0, 1, 2, 3, 5}, Next: 6,
			Anomaly: entry(rcconsumer.AnomalyKindUnmarked), WantBeforeFailure: []int64{0, 1, 2, 3},
		},
		{
			Name: "unmarked, before an abort", trustsList: true, Log: TwoEpochs(batchtest.Abort), Aborted: batchtest.Aborted(1, 2), Want: []int64{0, 1, 5}, Next: 6,
			Anomaly: entry(rcconsumer.AnomalyKindUnmarked),
		},
	}
}

// TwoEpochs returns a log that lacks the marker of offset 2 (KAFKA-20734).
func TwoEpochs(marker func(offset, producerID int64) batchtest.Batch) batchtest.Log {
	return batchtest.Log{
		batchtest.Data(0, 1), batchtest.Data(2, 2).Txn(1), batchtest.Data(3, 3).Txn(1).Epoch(1), marker(4, 1).Epoch(2), batchtest.Data(5, 5),
	}
}
