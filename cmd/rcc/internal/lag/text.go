package lag

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/internal/txns"
)

func (r report) text(connectionFlags []string) string {
	table := [][]string{{"GROUP", "TOPIC", "PARTITION", "COMMITTED", "LSO", "HW", "READABLE", "HELD-BACK", "AGE", "ASSIGNED", "STATUS"}}
	for _, p := range r.Rows {
		table = append(table, []string{
			p.Group, p.Topic, cell(p.Partition), cell(p.Committed), cell(p.LSO), cell(p.HW), cell(p.Readable), cell(p.HeldBack),
			formatAge(p.Seconds), yesNo(p.Assigned), p.statusText(),
		})
	}
	var b strings.Builder
	_ = cli.WriteTable(&b, table) // a Builder does not fail
	for _, t := range r.Groups {
		fmt.Fprintln(&b, t)
	}
	for _, warning := range r.Warnings {
		fmt.Fprintln(&b, "warning:", escape.Printable(warning))
	}
	if topics := r.heldBackTopics(); len(topics) > 0 {
		fmt.Fprintln(&b, "to find the open transactions, run:", txns.Command("blocked", topics, connectionFlags...))
	}
	if slices.ContainsFunc(r.Groups, func(t total) bool { return orZero(t.UnfinishedKeys) > 0 }) {
		fmt.Fprintln(&b, "with rcworker's IsolateKeys, the commit and AGE stay at the oldest unfinished record; if its key fails, the worker's log names it")
		fmt.Fprintln(&b, "described offsets are finished or wait for an unfinished key, so more members would not reduce them")
	}
	if r.hasPendingCommit() {
		fmt.Fprintln(&b, "members that start get UNSTABLE_OFFSET_COMMIT while an offset commit is pending")
		fmt.Fprintln(&b, "if it stays pending, run:", txns.Command("blocked", []string{leader.OffsetsTopic}, connectionFlags...))
	}
	return b.String()
}

// nextCommands returns the commands that the text suggests.
func (r report) nextCommands(connectionFlags []string) (commands []string) {
	if topics := r.heldBackTopics(); len(topics) > 0 {
		commands = append(commands, txns.Command("blocked", topics, connectionFlags...))
	}
	if r.hasPendingCommit() {
		commands = append(commands, txns.Command("blocked", []string{leader.OffsetsTopic}, connectionFlags...))
	}
	return commands
}

func (r report) heldBackTopics() (topics []string) {
	for _, p := range r.Rows {
		if orZero(p.HeldBack) > 0 {
			topics = append(topics, p.Topic)
		}
	}
	return cli.Unique(topics)
}

func (r report) hasPendingCommit() bool {
	return slices.ContainsFunc(r.Groups, func(t total) bool { return t.PendingCommits > 0 })
}

func cell[N int32 | int64](n *N) string {
	if n == nil {
		return ""
	}
	return fmt.Sprint(*n)
}

func yesNo(b *bool) string {
	switch {
	case b == nil:
		return ""
	case *b:
		return "yes"
	default:
		return "no"
	}
}

func formatAge(seconds *float64) string {
	if seconds == nil {
		return ""
	}
	return (time.Duration(*seconds) * time.Second).String()
}

// Describe returns the reason of a row, with its group, topic and partition.
func (r *Row) Describe() string {
	text := r.Reason
	switch {
	case r.Partition != nil:
		text = fmt.Sprintf("%s/%d: %s", r.Topic, *r.Partition, text)
	case r.Topic != "":
		text = r.Topic + ": " + text
	}
	if r.Group != "" {
		text = "group " + r.Group + ": " + text
	}
	return text
}

func (r *Row) statusText() string {
	var details []string
	if r.Reason != "" {
		details = append(details, r.Reason)
	}
	if r.Markers > 0 {
		details = append(details, cli.Plural(r.Markers, "marker"))
	}
	if r.Aborted > 0 {
		details = append(details, cli.Plural(r.Aborted, "aborted record"))
	}
	if r.Described != nil {
		details = append(details, fmt.Sprintf("%s, %d described", cli.Plural(*r.UnfinishedKeys, "unfinished key"), *r.Described))
	}
	if r.HeldBackSeconds != nil {
		details = append(details, "first held-back record "+formatAge(r.HeldBackSeconds)+" old")
	}
	if r.PendingCommit {
		details = append(details, "offset commit pending in a transaction")
	}
	text := strings.ReplaceAll(string(r.Status), "_", " ")
	if len(details) > 0 {
		text += ": " + strings.Join(details, ", ")
	}
	return text
}

func (t total) String() string {
	text := fmt.Sprintf("%d readable, %d held back", t.Readable, t.HeldBack)
	if t.withoutCommit > 0 {
		text = fmt.Sprintf("%d readable, up to %d more without a commit, %d held back", t.Readable-t.withoutCommit, t.withoutCommit, t.HeldBack)
	}
	if t.Described != nil {
		text += fmt.Sprintf("; %d of the readable are described, with %s", *t.Described, cli.Plural(*t.UnfinishedKeys, "unfinished key"))
	}
	if t.PendingCommits > 0 {
		text += ", " + cli.Plural(int64(t.PendingCommits), "pending offset commit")
	}
	if t.Unknown > 0 {
		text = "incomplete, at least " + text
	}
	if t.OverLimit {
		text += "; exceeds --max-readable"
	}
	if t.OverMaxAge {
		text += "; exceeds --max-age"
	}
	name := "group " + escape.Printable(t.Group)
	text = name + ": " + text
	if t.State != nil {
		text += fmt.Sprintf("\n%s is %s, with %s", name, escape.Printable(*t.State), cli.Plural(int64(*t.Members), "member"))
	}
	return text
}
