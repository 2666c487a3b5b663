package checkreport

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
)

// AuditSchema identifies the JSON format of an audit. Later versions only add fields.
const AuditSchema = "readcommitted.audit/1"

// WholeTopic is the partition number in the result for a topic without metadata.
const WholeTopic = -1

// Audit is the report of rcc check audit.
type Audit struct {
	Schema     string         `json:"schema"`
	RCCVersion string         `json:"rcc_version"`
	Began      time.Time      `json:"began"`
	Verdict    audit.Verdict  `json:"verdict"`
	ExitCode   int            `json:"exit_code"`
	Summary    string         `json:"summary"`
	AllTopics  *AuditScope    `json:"all_topics,omitempty"`
	Partitions []audit.Result `json:"partitions"`
}

// NewAudit sorts the results and derives the verdict and the exit code. The scope is nil without --all-topics.
func NewAudit(scope *AuditScope, results []audit.Result, began time.Time, version string, interrupted bool) *Audit {
	slices.SortFunc(results, func(x, y audit.Result) int {
		return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
	})
	r := &Audit{Schema: AuditSchema, RCCVersion: version, Began: began.UTC(), Verdict: audit.Overall(results), AllTopics: scope, Partitions: results}
	switch {
	case interrupted:
		r.ExitCode = cli.ExitInterrupted
	case r.Verdict == audit.Fail:
		r.ExitCode = cli.ExitFindings
	case r.Verdict == audit.Inconclusive:
		r.ExitCode = cli.ExitUndecided
	}
	r.Summary = r.summary(time.Since(began))
	return r
}

func (r *Audit) summary(took time.Duration) string {
	var total audit.Result
	var findings, transient, replicas int64
	verdicts := map[audit.Verdict]int{}
	for i := range r.Partitions {
		p := &r.Partitions[i]
		verdicts[p.Verdict]++
		findings += int64(len(p.Findings))
		transient += int64(len(p.TransientFindings))
		replicas += int64(len(p.Replicas))
		total.UncheckedReplicas += p.UncheckedReplicas
		total.Aborted += p.Aborted
		total.HeldBack += p.HeldBack
		total.Responses += p.Responses
		total.Bytes += p.Bytes
	}
	parts := []string{
		fmt.Sprintf("rcc check audit: %s, %s", strings.ToUpper(string(r.Verdict)), cli.Plural(findings+transient, "finding")),
		fmt.Sprintf("partitions: %d pass, %d fail, %d inconclusive, %d empty", verdicts[audit.Pass], verdicts[audit.Fail], verdicts[audit.Inconclusive], verdicts[audit.Empty]),
	}
	if transient > 0 {
		parts[0] += fmt.Sprintf(" (%d transient)", transient)
	}
	if r.AllTopics != nil {
		parts = append(parts, r.AllTopics.summary())
	}
	switch {
	case len(r.Partitions) == 0:
		parts = append(parts, "no topic to check")
	case verdicts[audit.Empty] == len(r.Partitions):
		parts = append(parts, "nothing to check in this window")
	case r.Verdict == audit.Pass && total.Aborted == 0:
		parts = append(parts, "no aborted transaction was checked, so a missing list entry could not show")
	}
	switch unchecked := int64(total.UncheckedReplicas); {
	case replicas > 0:
		parts = append(parts, fmt.Sprintf("%d of %s audited", replicas, cli.Plural(replicas+unchecked, "replica")))
	case unchecked > 0:
		parts = append(parts, cli.Plural(unchecked, "follower")+" not checked (add --replicas)")
	}
	if slices.ContainsFunc(r.Partitions, func(p audit.Result) bool { return p.AssumedCompaction }) {
		parts = append(parts, "differences between replicas were taken for compaction (grant DESCRIBE_CONFIGS to verify that)")
	}
	if ranges := r.unprobedRanges(); ranges != "" {
		parts = append(parts, "too many aborts to probe for omitted transactions in "+ranges+" (continue with --from)")
	}
	if total.HeldBack > 0 {
		parts = append(parts, cli.Plural(total.HeldBack, "offset")+" held back by the last stable offset")
	}
	return strings.Join(append(parts,
		fmt.Sprintf("%s checked, %s read, %s", cli.Plural(total.Responses, "response"), cli.FormatBytes(total.Bytes), Seconds(took)), "rcc "+r.RCCVersion), "; ")
}

// unprobedRanges names the first ranges that the limit of probes has left out, or returns "".
func (r *Audit) unprobedRanges() string {
	var ranges []string
	for i := range r.Partitions {
		if p := &r.Partitions[i]; p.UnprobedFrom != nil {
			ranges = append(ranges, fmt.Sprintf("%s offsets %d to %d", partitionName(p.Window), *p.UnprobedFrom, p.Until-1))
		}
	}
	if more := len(ranges) - maxExamples; more > 0 {
		ranges = append(ranges[:maxExamples], fmt.Sprintf("and %d more with unprobed_from in JSON", more))
	}
	return strings.Join(ranges, ", ")
}

// HeldBackTopics returns the topics in which the LSO kept offsets from being checked.
func (r *Audit) HeldBackTopics() (topics []string) {
	for i := range r.Partitions {
		if p := &r.Partitions[i]; p.HeldBack > 0 {
			topics = append(topics, p.Topic)
		}
	}
	return cli.Unique(topics)
}

func partitionName(w audit.Window) string {
	if w.Partition == WholeTopic {
		return w.Topic
	}
	return fmt.Sprintf("%s/%d", w.Topic, w.Partition)
}

// auditRows returns a heading and a row for each partition.
func auditRows(partitions []audit.Result) [][]string {
	rows := [][]string{{"PARTITION", "VERDICT", "FROM", "UNTIL", "RECORDS", "COMMITS", "ABORTS", "HELD-BACK"}}
	for i := range partitions {
		p := &partitions[i]
		row := []string{partitionName(p.Window), string(p.Verdict)}
		for _, n := range []int64{p.From, p.Until, p.Records, p.Committed, p.Aborted, p.HeldBack} {
			row = append(row, fmt.Sprint(n))
		}
		rows = append(rows, row)
	}
	return rows
}

// auditDetails formats the findings and the undecided ranges.
func auditDetails(partitions []audit.Result, width int) string {
	var out strings.Builder
	for i := range partitions {
		p := &partitions[i]
		for k, f := range slices.Concat(p.Findings, p.TransientFindings) {
			b := Block{Width: width}
			subject := fmt.Sprint("broker ", f.Broker)
			if len(f.Suspects) > 0 {
				subject = fmt.Sprintf("brokers %v differ", f.Suspects)
			} else if isUnwritten(f) {
				subject = "all replicas"
			}
			b.Line(fmt.Sprintf("FAIL %s@%d  %s  %s", partitionName(p.Window), f.Offset, subject, f.Rule))
			b.Field("consequence", f.Consequence, 0)
			b.Field("expected", f.Expected, 0)
			b.Field("observed", f.Observed, 0)
			if k >= len(p.Findings) {
				b.Field("transient", "this response was wrong, but the same request did not keep getting it, so it calls for no repair", 0)
			}
			b.Field("known fault", string(f.KnownFault), 0)
			b.Field("see", f.See, 0)
			out.WriteString("\n" + b.String())
		}
		for _, reason := range p.Undecided {
			b := Block{Width: width}
			b.Line("INCONCLUSIVE " + partitionName(p.Window))
			b.Field("reason", reason, 0)
			out.WriteString("\n" + b.String())
		}
	}
	return out.String()
}

// WriteJSON writes the report on one line.
func (r *Audit) WriteJSON(w io.Writer) error { return cli.WriteJSON(w, r) }

func (r *Audit) writeMarkdown(w io.Writer) error {
	var m markdown
	m.WriteString("# rcc check audit: " + string(r.Verdict) + "\n")
	m.code(strings.ReplaceAll(r.Summary, "; ", "\n"))
	if details := r.skippedTopics(markdownWidth, 0) + auditDetails(r.Partitions, markdownWidth); details != "" {
		m.WriteString("\n## Details\n")
		m.code(details)
	}
	m.WriteString("\n## Partitions\n")
	rows := auditRows(r.Partitions)
	m.table(rows[0]...)
	for _, row := range rows[1:] {
		row[0] = inline(row[0])
		m.row(row...)
	}
	if table := r.replicaTable(); table != "" {
		m.WriteString("\n## Faulty replicas\n")
		m.code(table)
	}
	if table := r.suspectTable(); table != "" {
		m.WriteString("\n## Replicas that differ\n")
		m.code(table)
	}
	if list := r.unwrittenList(); list != "" {
		m.WriteString("\n## Unwritten markers\n")
		m.code(list)
	}
	_, err := io.WriteString(w, m.String())
	return err
}

var auditWriters = map[string]func(*Audit, io.Writer) error{".json": (*Audit).WriteJSON, ".md": (*Audit).writeMarkdown}

// ValidateAuditName is like [ValidateName] for an audit.
func ValidateAuditName(file string) error {
	if auditWriters[strings.ToLower(filepath.Ext(file))] == nil {
		return errors.New("the file name must end in .json or .md")
	}
	return nil
}

// Save is like [Report.Save].
func (r *Audit) Save(file string) error {
	if err := ValidateAuditName(file); err != nil {
		return err
	}
	return writeAtomically(file, func(w io.Writer) error { return auditWriters[strings.ToLower(filepath.Ext(file))](r, w) })
}

// Err is like [Report.Err].
func (r *Audit) Err(a *cli.App, err error) error { return exitError(a, r.ExitCode, err) }
