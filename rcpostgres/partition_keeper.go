package rcpostgres

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
)

// keepingPartitions returns the application's options between two hooks, which undo its fetch hooks' changes of a record's
// partition. The sink picks a batch's row by that field, so it would otherwise move the row of another partition.
func (m *member) keepingPartitions() []kgo.Opt {
	if !kgovalue.HasFetchRecordHook(m.values) { // any such hook slows the polls
		return m.opts
	}
	polled := make(map[*kgo.Record]int32) // only the worker's polls call the hooks, one at a time
	return slices.Concat([]kgo.Opt{kgo.WithHooks(partitionSaver(polled))}, m.opts, []kgo.Opt{kgo.WithHooks(partitionRestorer(polled))})
}

type (
	partitionSaver    map[*kgo.Record]int32
	partitionRestorer map[*kgo.Record]int32
)

func (polled partitionSaver) OnFetchRecordBuffered(r *kgo.Record) { polled[r] = r.Partition }

func (polled partitionRestorer) OnFetchRecordUnbuffered(r *kgo.Record, _ bool) {
	r.Partition = polled[r]
	delete(polled, r)
}
