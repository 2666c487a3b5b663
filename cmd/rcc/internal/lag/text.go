package lag

import (
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/escape"
)

func (r report) text(connectionFlags []string) string {
	table := [][]string{{"GROUP", "TOPIC", "PARTITION", "COMMITTED", "LSO", "HW", "READABLE", "HELD-BACK", "STATUS"}}
	var blocked []string
	for _, p := range r.Rows {
		table = append(table, []string{
			p.Group, p.Topic, cell(p.Partition), cell(p.Committed), cell(p.LSO), cell(p.HW), cell(p.Readable), cell(p.HeldBack), p.statusText(),
		})
		if orZero(p.HeldBack) > 0 {
			blocked = append(blocked, p.Topic)
		}
	}
	var b strings.Builder
	_ = cli.WriteTable(&b, table) // a Builder does not fail
	for _, t := range r.Groups {
		fmt.Fprintln(&b, t)
	}
	if len(blocked) > 0 {
		fmt.Fprintln(&b, "to find the open transactions, run:", blockedCommand(cli.Unique(blocked), connectionFlags))
	}
	return b.String()
}

func blockedCommand(topics, flags []string) string {
	var quoted []string
	for _, topic := range topics {
		quoted = append(quoted, escape.Shell(topic))
	}
	words := slices.Concat(quoted, flags)
	if slices.ContainsFunc(topics, func(topic string) bool { return strings.HasPrefix(topic, "-") }) {
		words = slices.Concat(flags, []string{"--"}, quoted)
	}
	return "rcc txn blocked " + strings.Join(words, " ")
}

func cell[N int32 | int64](n *N) string {
	if n == nil {
		return ""
	}
	return fmt.Sprint(*n)
}

func (r *row) statusText() string {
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
	text := strings.ReplaceAll(string(r.Status), "_", " ")
	if len(details) > 0 {
		text += ": " + strings.Join(details, ", ")
	}
	return text
}

func (t total) String() string {
	text := fmt.Sprintf("%d readable, %d held back", t.Readable, t.HeldBack)
	if t.Unknown > 0 {
		text = "incomplete, at least " + text
	}
	if t.OverLimit {
		text += "; exceeds --max-readable"
	}
	return "group " + escape.Printable(t.Group) + ": " + text
}
