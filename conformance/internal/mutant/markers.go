package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// markerTimeoutScale is the TimeoutScale of mutants that are detected by a
// timeout while waiting for a marker.
const markerTimeoutScale = 0.4

// faultyPartition is the target of faults that affect a single partition.
const faultyPartition = 3

// markerMutants corrupt control batches, transaction completion and the APIs
// that describe transactions.
var markerMutants = slices.Concat(endTxnMutants, describeMutants)

var endTxnMutants = []Mutant{
	{
		Number: 16, Name: "no ABORT markers at read_committed", Kills: []string{"A-01", "M-02"},
		Make: func() Damage {
			return onCommitted(func(f fetchPartition) {
				f.removeBatches(func(b model.Batch) bool { return b.Kind == model.AbortMarker })
			})
		},
	},
	{
		Number: 17, Name: "COMMIT and ABORT markers swapped", Kills: []string{"M-01", "M-02", "M-08"},
		Make: func() Damage { return onFetch(func(f fetchPartition) { f.replaceBatches(isMarker, flipped) }) },
	},
	{
		Number: 18, Name: "marker missing in one partition", Kills: []string{"M-02"}, Slow: markerTimeoutScale,
		Make: func() Damage { return dropMarkers(model.CommitMarker, model.AbortMarker) },
	},
	{
		Number: 27, Name: "retried EndTxn flips the outcome", Kills: []string{"M-08"},
		Make: flipOnRetry,
	},
	{
		Number: 35, Name: "ABORT marker missing in one partition", Kills: []string{"M-02"}, Slow: markerTimeoutScale,
		Make: func() Damage { return dropMarkers(model.AbortMarker) },
	},
	{
		Number: 37, Name: "EndTxn acknowledged, not applied", Kills: []string{"M-02"}, Slow: markerTimeoutScale,
		Make: func() Damage {
			return Damage{Keys: []kmsg.Key{kmsg.EndTxn}, Request: acknowledgeEnd}
		},
	},
	{
		Number: 47, Name: "marker epoch below the data epoch", Kills: []string{"M-01"},
		Make: func() Damage {
			return onFetchWithLog(func(f fetchPartition, l *model.Log) {
				f.replaceBatches(isMarker, func(b model.Batch) []byte {
					i, ok := l.Find(b.Base)
					if r := l.Run(i); ok && r != nil {
						return withEpoch(b, r.Epoch-1)
					}
					return b.Raw
				})
			})
		},
	},
	{
		Number: 161, Name: "Produce response offsets ignore markers", Kills: []string{"M-03"},
		Make: ignoreMarkerOffsets,
	},
	{
		Number: 162, Name: "WriteTxnMarkers commits instead of aborting", Kills: []string{"M-05"},
		Make: func() Damage {
			return Damage{Keys: []kmsg.Key{kmsg.WriteTxnMarkers}, Request: func(c *Call) {
				for i := range c.Request.(*kmsg.WriteTxnMarkersRequest).Markers {
					m := &c.Request.(*kmsg.WriteTxnMarkersRequest).Markers[i]
					m.Committed = !m.Committed
				}
			}}
		},
	},
	{
		Number: 163, Name: "WriteTxnMarkers never returns an error", Kills: []string{"M-06"},
		Make: func() Damage {
			return Damage{Keys: []kmsg.Key{kmsg.WriteTxnMarkers}, Response: func(c *Call) {
				for _, m := range c.Response.(*kmsg.WriteTxnMarkersResponse).Markers {
					for _, t := range m.Topics {
						for i := range t.Partitions {
							t.Partitions[i].ErrorCode = 0
						}
					}
				}
			}}
		},
	},
	{
		Number: 164, Name: "opposite outcome in one partition", Kills: []string{"M-02", "M-09"},
		Make: func() Damage {
			return flipMarkers(func(l *model.Log, i int) bool { return l.Partition.Index == faultyPartition })
		},
	},
	{
		Number: 165, Name: "markers without a value", Kills: []string{"M-01"},
		Make: func() Damage { return onFetch(func(f fetchPartition) { f.replaceBatches(isMarker, withoutValue) }) },
	},
	{
		Number: 166, Name: "EndTxn with the opposite outcome acknowledged", Kills: []string{"M-08"},
		Make: func() Damage {
			return Damage{Keys: []kmsg.Key{kmsg.EndTxn}, Response: func(c *Call) {
				if r := c.Response.(*kmsg.EndTxnResponse); r.ErrorCode == invalidTxnState {
					r.ErrorCode = 0
				}
			}}
		},
	},
	{
		Number: 167, Name: "retried EndTxn bumps the epoch again", Kills: []string{"M-08"},
		Second: true, Make: bumpOnRetry,
	},
	{
		Number: 168, Name: "WriteTxnMarkers acknowledged, not applied", Kills: []string{"M-05"}, Slow: markerTimeoutScale,
		Make: func() Damage {
			return Damage{Keys: []kmsg.Key{kmsg.WriteTxnMarkers}, Request: acknowledgeMarkers}
		},
	},
}

const invalidTxnState = 48

func isMarker(b model.Batch) bool {
	return b.Kind == model.CommitMarker || b.Kind == model.AbortMarker
}

// removeBatches removes all matching batches.
func (f fetchPartition) removeBatches(match func(model.Batch) bool) {
	all := f.batches()
	if left := slices.DeleteFunc(slices.Clone(all), match); len(left) < len(all) {
		f.setBatches(left)
	}
}

// replaceBatches replaces each matching batch with the bytes that rewrite
// returns.
func (f fetchPartition) replaceBatches(match func(model.Batch) bool, rewrite func(model.Batch) []byte) {
	all, changed := f.batches(), false
	for i := range all {
		if match(all[i]) {
			all[i].Raw, changed = rewrite(all[i]), true
		}
	}
	if changed {
		f.setBatches(all)
	}
}
