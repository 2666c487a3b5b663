package exporter

import (
	"iter"
	"maps"
	"slices"
	"strconv"

	"example.com/readcommitted/cmd/rcc/internal/lag"
)

// reading is one value of a gauge. Without partition labels, the readings of a topic are merged.
type reading struct {
	value float64
	state readingState
}

type readingState uint8

const (
	known         readingState = iota
	unknown                    // makes the merged value unknown too
	notApplicable              // is left out of the merged value
)

func readingOf[N int64 | float64](n *N) reading {
	if n == nil {
		return reading{state: unknown}
	}
	return reading{value: float64(*n)}
}

// lagReading is like readingOf, but a partition that the group does not read has no lag to miss.
func lagReading[N int64 | float64](r *lag.Row, n *N) reading {
	if r.Unclaimed {
		return reading{state: notApplicable}
	}
	return readingOf(n)
}

// optional returns a reading whose absence means that it does not apply.
func optional(applies bool, value float64) reading {
	if !applies {
		return reading{state: notApplicable}
	}
	return reading{value: value}
}

func orZero[N int64 | float64](n *N) N {
	if n == nil {
		return 0
	}
	return *n
}

func sum(a, b float64) float64     { return a + b }
func highest(a, b float64) float64 { return max(a, b) }

// gauge is a metric with one value for each T.
type gauge[T partitionState | *lag.Row] struct {
	name, help string
	read       func(T) reading
	merge      func(a, b float64) float64 // nil omits the gauge without partition labels
}

var rowGauges = []gauge[*lag.Row]{
	{
		"rcc_group_readable_lag_records",
		"Upper bound of the deliverable records: offsets from the commit to the last stable offset, or 0 if none holds one. " +
			"It ends with the described lag if none follows that.",
		func(r *lag.Row) reading { return lagReading(r, r.Readable) }, sum,
	},
	{
		"rcc_group_readable_lag_seconds", "Age of the first deliverable record after the commit, or 0 if there is none.",
		func(r *lag.Row) reading { return lagReading(r, r.Seconds) }, highest,
	},
	{
		"rcc_group_readable_lag_error_seconds", "Present if the age is estimated from end offsets: by how much it may be too low.",
		func(r *lag.Row) reading { return optional(r.SecondsTolerance != nil, orZero(r.SecondsTolerance)) }, highest,
	},
	{
		"rcc_group_described_lag_records", "Present with rcworker's IsolateKeys: the readable lag that is finished, or waits for an unfinished key.",
		func(r *lag.Row) reading { return optional(r.Described != nil, float64(orZero(r.Described))) }, sum,
	},
	{
		"rcc_group_unfinished_keys", "Present with rcworker's IsolateKeys: the keys that the commit lists as unfinished.",
		func(r *lag.Row) reading { return optional(r.UnfinishedKeys != nil, float64(orZero(r.UnfinishedKeys))) }, sum,
	},
	{
		"rcc_group_no_commit_records", "Present if the group has no commit: offsets from the log start to the last stable offset.",
		func(r *lag.Row) reading {
			return optional(r.CommitKnown && r.Committed == nil && r.LSO != nil, float64(max(0, orZero(r.LSO)-orZero(r.LogStart))))
		}, sum,
	},
	{
		"rcc_group_deleted_unread_records", "Present if retention has passed the commit by over one offset: upper bound of the records that the group has missed.",
		func(r *lag.Row) reading { return optional(r.Deleted > 0, float64(r.Deleted)) }, sum,
	},
	{
		"rcc_group_conventional_lag_records", "Offsets from the commit to the high watermark, as other tools report lag.",
		func(r *lag.Row) reading {
			if r.CommitKnown && r.Committed == nil {
				return reading{state: notApplicable}
			}
			return readingOf(r.ConventionalLag())
		}, sum,
	},
	{
		"rcc_group_committed_offset", "The committed offset.",
		func(r *lag.Row) reading { return readingOf(r.Committed) }, nil,
	},
	{
		"rcc_group_pending_offset_commits", "Offset commits that wait for their transaction to end.",
		func(r *lag.Row) reading {
			switch {
			case !r.CommitKnown:
				return reading{state: unknown}
			case r.PendingCommit:
				return reading{value: 1}
			default:
				return reading{}
			}
		}, sum,
	},
}

var partitionGauges = []gauge[partitionState]{
	{
		"rcc_partition_held_back_records", "Offsets from the last stable offset to the high watermark.",
		func(p partitionState) reading {
			if p.Err != nil {
				return reading{state: unknown}
			}
			return reading{value: float64(p.HW - p.LSO)}
		}, sum,
	},
	{
		"rcc_partition_held_back_seconds", "How long the blocking transaction has been open, at least.",
		func(p partitionState) reading {
			if p.Err != nil || p.age < 0 {
				return reading{state: unknown}
			}
			return reading{value: p.age.Seconds()}
		}, highest,
	},
}

// labels holds the values of a series' labels, of which it has at most four.
type labels [4]string

// family is a gauge with all its series. It omits a label whose value is empty.
type family struct {
	name, help string
	labelNames []string
	series     iter.Seq2[labels, float64]
}

// family returns the known series of g. If byTopic is set, labelsOf omits the partition, and
// readings with equal labels are merged.
func (g gauge[T]) family(all []T, byTopic bool, labelNames []string, labelsOf func(T) labels) family {
	return family{g.name, g.help, labelNames, func(yield func(labels, float64) bool) {
		var merged merger
		for _, item := range all {
			r := g.read(item)
			if byTopic && g.merge != nil {
				merged.add(labelsOf(item), r, g.merge)
			} else if !byTopic && r.state == known && !yield(labelsOf(item), r.value) {
				return
			}
		}
		merged.all(yield)
	}}
}

// merger merges the readings that have equal labels. The zero value is empty.
type merger struct {
	order    []labels
	readings map[labels]reading
}

func (m *merger) add(l labels, r reading, merge func(a, b float64) float64) {
	if r.state == notApplicable {
		return
	}
	if m.readings == nil {
		m.readings = map[labels]reading{}
	}
	if earlier, ok := m.readings[l]; ok {
		r = reading{merge(earlier.value, r.value), max(earlier.state, r.state)}
	} else {
		m.order = append(m.order, l)
	}
	m.readings[l] = r
}

// all yields the known values.
func (m *merger) all(yield func(labels, float64) bool) {
	for _, l := range m.order {
		if r := m.readings[l]; r.state == known && !yield(l, r.value) {
			return
		}
	}
}

// families returns the metrics of a collection.
func (c *collection) families(byTopic bool) (all []family) {
	partition := func(index int32) string {
		if byTopic {
			return ""
		}
		return strconv.Itoa(int(index))
	}
	rows := slices.DeleteFunc(slices.Clone(c.Rows), func(r *lag.Row) bool { return r.Partition == nil })
	for _, g := range rowGauges {
		all = append(all, g.family(rows, byTopic, []string{"group", "topic", "partition"}, func(r *lag.Row) labels {
			return labels{r.Group, r.Topic, partition(*r.Partition)}
		}))
	}
	for _, g := range partitionGauges {
		all = append(all, g.family(c.partitions, byTopic, []string{"topic", "partition"}, func(p partitionState) labels {
			return labels{p.Topic, partition(p.Index)}
		}))
	}
	return slices.Concat(all, c.groupFamilies(), c.blockerFamilies(partition), c.ownFamilies())
}

func (c *collection) groupFamilies() []family {
	var states, members, unknownRows, uncovered merger
	for _, name := range slices.Sorted(maps.Keys(c.Uncovered)) {
		uncovered.add(labels{name, c.Uncovered[name]}, reading{value: 1}, highest)
	}
	for _, r := range slices.Concat(c.Rows, c.Hidden) {
		if r.Group != "" && r.Err() != nil {
			unknownRows.add(labels{r.Group}, reading{value: 1}, sum)
		} else if r.Group != "" {
			unknownRows.add(labels{r.Group}, reading{}, sum)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Groups)) {
		if _, selected := unknownRows.readings[labels{name}]; selected {
			states.add(labels{name, c.Groups[name].State}, reading{value: 1}, highest)
			members.add(labels{name}, reading{value: float64(c.Groups[name].Members)}, highest)
		}
	}
	return []family{
		{"rcc_group_state", "1 for the state of the group.", []string{"group", "state"}, states.all},
		{"rcc_group_members", "Members of the group.", []string{"group"}, members.all},
		{"rcc_group_unknown_rows", "Partitions, topics or requests of the group whose lag is unknown.", []string{"group"}, unknownRows.all},
		{"rcc_group_not_covered", "1 for a group of a type whose lag the exporter cannot tell.", []string{"group", "type"}, uncovered.all},
	}
}

func (c *collection) blockerFamilies(partition func(int32) string) []family {
	var verdicts, infos merger
	for _, p := range c.partitions {
		f := p.blocker
		if f == nil {
			continue
		}
		verdicts.add(labels{p.Topic, partition(p.Index), string(f.Verdict)}, reading{value: 1}, sum)
		if f.ProducerID >= 0 {
			infos.add(labels{p.Topic, partition(p.Index), f.TransactionalID, strconv.FormatInt(f.ProducerID, 10)}, reading{value: 1}, highest)
		}
	}
	return []family{
		{"rcc_partition_blocked", "Partitions that a transaction blocks, by its verdict.", []string{"topic", "partition", "verdict"}, verdicts.all},
		{
			"rcc_partition_blocking_transaction_info", "1 for the transaction that blocks the partition.",
			[]string{"topic", "partition", "transactional_id", "producer_id"},
			infos.all,
		},
	}
}

func (c *collection) ownFamilies() []family {
	single := func(name, help string, value float64) family {
		return family{name, help, nil, func(yield func(labels, float64) bool) { yield(labels{}, value) }}
	}
	return []family{
		single("rcc_exporter_last_collection_timestamp_seconds", "When the latest collection began.", float64(c.began.UnixMilli())/1000),
		single("rcc_exporter_last_collection_duration_seconds", "How long the latest collection took.", c.ended.Sub(c.began).Seconds()),
		single("rcc_exporter_unknown_rows", "Partitions, topics, groups or listings that the latest collection could not read.", float64(len(c.failures))),
		single("rcc_exporter_deferred_reads", "Commits whose records the latest collection had no read budget for.", float64(c.Deferred)),
		single("rcc_exporter_acl_warnings", "Lists of groups or topics that ACLs may have shortened.", float64(len(c.Hidden))),
	}
}
