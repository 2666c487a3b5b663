package lag

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

const reportSchema = "readcommitted.lag/1"

// status summarizes a row. docs/lag.md defines the values.
type status string

const (
	caughtUp      status = "caught_up"
	heldBack      status = "held_back"
	lagging       status = "lagging"
	unclassified  status = "unclassified"
	noCommit      status = "no_commit"
	belowLogStart status = "below_log_start"
	aboveLSO      status = "above_lso"
	noGroup       status = "no_group"
	unknown       status = "unknown"
)

type report struct {
	Schema string    `json:"schema"`
	Time   time.Time `json:"time"`
	Groups []total   `json:"groups"`
	Rows   []*Row    `json:"partitions"`
	// Warnings name the groups that are not covered, and say where ACLs may hide rows. With a limit,
	// the latter are unknown rows instead.
	Warnings     []string `json:"warnings,omitempty"`
	NextCommands []string `json:"next_commands,omitempty"`
}

// Row is the lag of one group on one partition. A nil number is not known. A row
// without a partition reports a failure of a whole topic, group or broker.
type Row struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition *int32 `json:"partition"`
	Committed *int64 `json:"committed_offset"`
	LogStart  *int64 `json:"log_start_offset"`
	LSO       *int64 `json:"last_stable_offset"`
	HW        *int64 `json:"high_watermark"`
	Readable  *int64 `json:"readable_lag"`
	HeldBack  *int64 `json:"held_back"`
	Markers   int64  `json:"markers"`
	Aborted   int64  `json:"aborted_records"`
	Status    status `json:"status"`
	Reason    string `json:"reason"`
	// PendingCommit means that an open transaction holds a newer commit.
	PendingCommit bool `json:"pending_commit,omitempty"`
	// Seconds is the age of the first deliverable record, or 0 if there is none.
	Seconds *float64 `json:"readable_lag_seconds"`
	// SecondsTolerance is set if Seconds is an estimate, and is by how much it may be too low.
	SecondsTolerance *float64 `json:"-"`
	// Deleted counts the offsets after the commit that retention removed, unless there is only one,
	// or a search has shown that they were not deliverable.
	Deleted int64 `json:"deleted_unread,omitempty"`
	// Unclaimed means that the group has neither a commit nor an assignment here, and so no lag.
	Unclaimed bool `json:"-"`
	// HeldBackSeconds is the age of the first held-back record. Only --max-age reads it.
	HeldBackSeconds *float64 `json:"held_back_seconds,omitempty"`
	Assigned        *bool    `json:"assigned"`
	// These two are set if the commit has the metadata of rcworker's IsolateKeys. Described is the part of
	// Readable whose records are finished, or wait for an unfinished key.
	Described      *int64 `json:"described_lag,omitempty"`
	UnfinishedKeys *int64 `json:"unfinished_keys,omitempty"`
	// CommitKnown means that Committed and PendingCommit are as the coordinator has them.
	CommitKnown bool `json:"-"`

	describedEnd int64 // follows the described offsets, and is at most the LSO; 0 if there are none
	err          error
}

// Err returns why the row is unknown, or nil.
func (r *Row) Err() error { return r.err }

// ConventionalLag returns the offsets from the commit to the high watermark, or nil.
func (r *Row) ConventionalLag() *int64 {
	if r.Committed == nil || r.HW == nil || *r.Committed > *r.HW || errors.Is(r.err, errEarlierLog) {
		return nil
	}
	return new(*r.HW - *r.Committed)
}

// countFrom makes a row without a commit count from an offset, or have no lag unless ok is set.
func (r *Row) countFrom(offset int64, ok bool) {
	r.Unclaimed = !ok
	r.Readable = nil
	r.Seconds = nil
	if ok {
		r.Readable = new(max(0, *r.LSO-max(offset, *r.LogStart)))
	}
	if ok && offset > *r.LogStart { // the group may have started earlier
		r.SecondsTolerance = new(math.Inf(1))
	}
	if ok && *r.Readable == 0 {
		r.Seconds = new(0.0)
	}
}

// oldestUnread returns the age of the oldest record that the group has yet to get, as far as
// it is known.
func (r *Row) oldestUnread() (seconds float64, known bool) {
	return max(orZero(r.Seconds), orZero(r.HeldBackSeconds)), r.Seconds != nil && (r.HeldBackSeconds != nil || !r.waitsForTransaction())
}

func (r *Row) fail(err error) *Row {
	r.Status = unknown
	r.Reason = cli.OneLine(err.Error())
	r.Readable = nil
	r.Seconds = nil
	r.SecondsTolerance = nil
	r.Described = nil
	r.UnfinishedKeys = nil
	r.err = err
	return r
}

func failedRow(group, topic string, err error) *Row {
	return (&Row{Group: group, Topic: topic}).fail(err)
}

// total sums the known numbers of a group's rows.
type total struct {
	Group          string `json:"group"`
	Readable       int64  `json:"readable_lag"`
	HeldBack       int64  `json:"held_back"`
	Unknown        int    `json:"unknown"`
	OverLimit      bool   `json:"over_limit"`
	PendingCommits int    `json:"pending_commits,omitempty"`
	// Seconds is the highest of the rows, or nil if one is unknown.
	Seconds    *float64 `json:"readable_lag_seconds"`
	OverMaxAge bool     `json:"over_max_age"`
	State      *string  `json:"state"`
	Members    *int     `json:"members"`
	// These two are nil unless a row has them.
	Described      *int64 `json:"described_lag,omitempty"`
	UnfinishedKeys *int64 `json:"unfinished_keys,omitempty"`

	// withoutCommit is the part of Readable that is counted from the log start for lack of a commit.
	// The group may have started later, so it cannot exceed a limit.
	withoutCommit int64
}

// limits are the thresholds of a report.
type limits struct {
	maxReadable Limit
	maxAge      time.Duration // negative if there is none
}

var noLimits = limits{maxReadable: off, maxAge: -1}

// newReport judges a snapshot. Only a complete one can be within a limit.
func newReport(s Snapshot, l limits) report {
	rows := slices.Clone(s.Rows)
	var warnings []string
	for _, r := range s.Hidden {
		if l != noLimits {
			rows = append(rows, r)
		} else {
			warnings = append(warnings, r.Describe())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Uncovered)) {
		warnings = append(warnings, fmt.Sprintf("group %s: the lag of this %s group is not covered", name, s.Uncovered[name]))
	}
	if l != noLimits && slices.ContainsFunc(rows, func(r *Row) bool { return r.Status == noGroup }) {
		rows = append(rows, failedRow("", "", errors.New("cannot check a limit for a topic without a group")))
	}
	if l != noLimits && len(rows) == 0 {
		rows = append(rows, failedRow("", "", errors.New("cannot check a limit, because no group has a commit or assignment")))
	}
	totals := map[string]*total{}
	addToTotal := func(r *Row) {
		if r.Group == "" {
			return
		}
		if totals[r.Group] == nil {
			totals[r.Group] = new(newTotal(r.Group, s.Groups[r.Group]))
		}
		totals[r.Group].add(r, l)
	}
	for _, r := range rows {
		addToTotal(r)
	}
	for _, r := range l.unchecked(rows, totals) {
		rows = append(rows, r)
		addToTotal(r)
	}
	slices.SortStableFunc(rows, func(a, b *Row) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic), cmp.Compare(orZero(a.Partition), orZero(b.Partition)))
	})
	groups := []total{}
	for _, name := range slices.Sorted(maps.Keys(totals)) {
		groups = append(groups, *totals[name])
	}
	return report{Schema: reportSchema, Time: time.Now().UTC(), Groups: groups, Rows: append([]*Row{}, rows...), Warnings: warnings}
}

// unchecked returns an unknown row for each group that may exceed a limit without proof.
func (l limits) unchecked(rows []*Row, totals map[string]*total) (unknown []*Row) {
	seen := map[string]bool{"": true}
	for _, r := range rows {
		if r.err != nil || seen[r.Group] {
			continue
		}
		if err := l.whyUnchecked(r, totals[r.Group]); err != nil {
			seen[r.Group] = true
			unknown = append(unknown, failedRow(r.Group, r.Topic, err))
		}
	}
	return unknown
}

// whyUnchecked returns nil unless a known row keeps a limit from being checked. t is its group's total.
func (l limits) whyUnchecked(r *Row, t *total) error {
	const noStart = "cannot check %s: partition %d has no commit, so the group's position is unknown"
	age, known := r.oldestUnread()
	switch {
	case r.Status == noCommit && *r.Readable > 0 && l.exceedsReadable(t.Readable) && !t.OverLimit:
		return fmt.Errorf(noStart, "--max-readable", *r.Partition)
	case l.maxAge < 0:
		return nil
	case !known:
		return fmt.Errorf("cannot check --max-age: the oldest unread record of partition %d was not read, or has no usable timestamp", *r.Partition)
	case t.OverMaxAge:
		return nil
	case r.Status == noCommit && l.exceedsAge(age):
		return fmt.Errorf(noStart, "--max-age", *r.Partition)
	case r.Deleted > 0:
		return fmt.Errorf("cannot check --max-age: %d unread offsets of partition %d were deleted", r.Deleted, *r.Partition)
	}
	return nil
}

func (l limits) exceedsReadable(offsets int64) bool {
	return l.maxReadable != off && offsets > int64(l.maxReadable)
}

func (l limits) exceedsAge(seconds float64) bool {
	return l.maxAge >= 0 && seconds > l.maxAge.Seconds()
}

func newTotal(group string, m Membership) total {
	t := total{Group: group, Seconds: new(0.0)}
	if m.State != "" {
		t.State = &m.State
		t.Members = &m.Members
	}
	return t
}

func (t *total) add(r *Row, l limits) {
	t.Readable += orZero(r.Readable)
	t.HeldBack += orZero(r.HeldBack)
	if r.Status == noCommit {
		t.withoutCommit += orZero(r.Readable)
	} else {
		age, _ := r.oldestUnread()
		t.OverMaxAge = t.OverMaxAge || l.exceedsAge(age)
	}
	t.OverLimit = l.exceedsReadable(t.Readable - t.withoutCommit)
	if r.Seconds == nil || t.Seconds == nil {
		t.Seconds = nil
	} else {
		*t.Seconds = max(*t.Seconds, *r.Seconds)
	}
	if r.Described != nil {
		t.Described = new(orZero(t.Described) + *r.Described)
		t.UnfinishedKeys = new(orZero(t.UnfinishedKeys) + *r.UnfinishedKeys)
	}
	if r.Status == unknown {
		t.Unknown++
	}
	if r.PendingCommit {
		t.PendingCommits++
	}
}

func (r report) exitCode() int {
	switch {
	case slices.ContainsFunc(r.Groups, func(t total) bool { return t.OverLimit || t.OverMaxAge }):
		return cli.ExitFindings
	case slices.ContainsFunc(r.Rows, func(r *Row) bool { return r.Status == unknown }):
		return cli.ExitUndecided
	}
	return cli.ExitOK
}

func orZero[N int32 | int64 | float64](n *N) N {
	if n == nil {
		return 0
	}
	return *n
}
