package checkreport

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
)

// One fault or outage repeats in hundreds of partitions, so the text shows only examples.
const (
	maxExamples    = 3  // of each kind of finding or reason
	maxClusterRows = 20 // of partitions, with --all-topics
	maxNameLines   = 3  // of topics without READ

	whereTheRestIs = "-J and --report have all"
)

// Text formats the report: the partitions, examples of the details, the faulty replicas and the summary.
func (r *Audit) Text(style Style) string {
	examples, omitted := r.examples()
	text := r.partitionTable() + r.skippedTopics(style.Width, maxNameLines) + auditDetails(examples, style.Width) + omitted + r.replicaTable() + r.suspectTable() + r.unwrittenList()
	return strings.TrimPrefix(text+"\n"+r.Summary+"\n", "\n")
}

// partitionTable lists only the first problems if --all-topics has found many partitions.
func (r *Audit) partitionTable() string {
	shown := r.Partitions
	if r.AllTopics != nil && len(shown) > maxClusterRows {
		shown = slices.Concat(r.withVerdict(audit.Inconclusive), r.withVerdict(audit.Fail)) // the latter are also in the table of replicas
		shown = shown[:min(len(shown), maxClusterRows)]
	}
	var b strings.Builder
	if len(shown) > 0 {
		_ = cli.WriteTable(&b, auditRows(shown)) // a Builder cannot fail
	}
	if n := len(r.Partitions) - len(shown); n > 0 {
		fmt.Fprintf(&b, "Not listed: %s; %s.\n", cli.Plural(int64(n), "partition"), whereTheRestIs)
	}
	return b.String()
}

func (r *Audit) withVerdict(v audit.Verdict) []audit.Result {
	return slices.DeleteFunc(slices.Clone(r.Partitions), func(p audit.Result) bool { return p.Verdict != v })
}

// reasonNumbers matches the numbers in a reason, and captures those of brokers.
var reasonNumbers = regexp.MustCompile(`(broker \d+)|\d+`)

// examples returns the partitions without repeated findings and reasons, and a line that counts those.
func (r *Audit) examples() (examples []audit.Result, omitted string) {
	seen := map[string][]string{} // the subjects of each kind's examples
	isRepeat := func(kind, subject string) bool {
		if len(seen[kind]) == maxExamples || slices.Contains(seen[kind], subject) {
			return true
		}
		seen[kind] = append(seen[kind], subject)
		return false
	}
	var findings, reasons int
	for i := range r.Partitions {
		p := &r.Partitions[i]
		example := audit.Result{Window: p.Window}
		example.Findings = slices.DeleteFunc(slices.Clone(p.Findings), func(f audit.Finding) bool {
			return isRepeat(f.Rule+string(f.KnownFault), fmt.Sprint(i, f.Broker))
		})
		example.TransientFindings = slices.DeleteFunc(slices.Clone(p.TransientFindings), func(f audit.Finding) bool {
			return isRepeat("transient "+f.Rule, fmt.Sprint(i, f.Broker))
		})
		example.Undecided = slices.DeleteFunc(slices.Clone(p.Undecided), func(reason string) bool {
			return isRepeat(reasonNumbers.ReplaceAllString(reason, "$1"), fmt.Sprint(i, reason))
		})
		findings += len(p.Findings) - len(example.Findings)
		findings += len(p.TransientFindings) - len(example.TransientFindings)
		reasons += len(p.Undecided) - len(example.Undecided)
		examples = append(examples, example)
	}
	var counts []string
	if findings > 0 {
		counts = append(counts, cli.Plural(int64(findings), "similar finding"))
	}
	if reasons > 0 {
		counts = append(counts, cli.Plural(int64(reasons), "similar inconclusive range"))
	}
	if len(counts) > 0 {
		omitted = fmt.Sprintf("\nNot shown: %s; %s.\n", strings.Join(counts, " and "), whereTheRestIs)
	}
	return examples, omitted
}
