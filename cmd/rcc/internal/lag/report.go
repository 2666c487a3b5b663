package lag

import (
	"cmp"
	"errors"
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
	Rows   []*row    `json:"partitions"`
	// Warnings say where ACLs may hide rows. With a limit, they are unknown rows instead.
	Warnings     []string `json:"warnings,omitempty"`
	NextCommands []string `json:"next_commands,omitempty"`
}

// row is the lag of one group on one partition. A nil number is not known. A row
// without a partition reports a failure of a whole topic, group or broker.
type row struct {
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

	err error
}

func (r *row) fail(err error) *row {
	r.Status, r.Reason, r.Readable, r.err = unknown, cli.OneLine(err.Error()), nil, err
	return r
}

func failedRow(group, topic string, err error) *row {
	return (&row{Group: group, Topic: topic}).fail(err)
}

// total sums the known numbers of a group's rows.
type total struct {
	Group          string `json:"group"`
	Readable       int64  `json:"readable_lag"`
	HeldBack       int64  `json:"held_back"`
	Unknown        int    `json:"unknown"`
	OverLimit      bool   `json:"over_limit"`
	PendingCommits int    `json:"pending_commits,omitempty"`
}

// newReport judges a snapshot. Only a complete one can be within a limit.
func newReport(s snapshot, maxReadable limit) report {
	rows := slices.Clone(s.rows)
	var warnings []string
	for _, r := range s.hidden {
		switch {
		case maxReadable != off:
			rows = append(rows, r)
		case r.Group == "":
			warnings = append(warnings, r.Reason)
		default:
			warnings = append(warnings, "group "+r.Group+": "+r.Reason)
		}
	}
	if maxReadable != off && slices.ContainsFunc(rows, func(r *row) bool { return r.Status == noGroup }) {
		rows = append(rows, failedRow("", "", errors.New("cannot check --max-readable for a topic without a group")))
	}
	slices.SortStableFunc(rows, func(a, b *row) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic), cmp.Compare(orZero(a.Partition), orZero(b.Partition)))
	})
	totals := []total{}
	for i, r := range rows {
		if r.Group == "" {
			continue
		}
		if i == 0 || rows[i-1].Group != r.Group {
			totals = append(totals, total{Group: r.Group})
		}
		t := &totals[len(totals)-1]
		t.Readable += orZero(r.Readable)
		t.HeldBack += orZero(r.HeldBack)
		t.OverLimit = maxReadable != off && t.Readable > int64(maxReadable)
		if r.Status == unknown {
			t.Unknown++
		}
		if r.PendingCommit {
			t.PendingCommits++
		}
	}
	return report{Schema: reportSchema, Time: time.Now().UTC(), Groups: totals, Rows: rows, Warnings: warnings}
}

func (r report) exitCode() int {
	switch {
	case slices.ContainsFunc(r.Groups, func(t total) bool { return t.OverLimit }):
		return cli.ExitFindings
	case slices.ContainsFunc(r.Rows, func(r *row) bool { return r.Status == unknown }):
		return cli.ExitUndecided
	}
	return cli.ExitOK
}

func orZero[N int32 | int64](n *N) N {
	if n == nil {
		return 0
	}
	return *n
}
