// Package checkreport reads and writes the formats of rcc check: reports as text,
// JSON, Markdown and JUnit XML, replays, matrices, statements and known-failing
// files.
package checkreport

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/textfile"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/escape"
)

// Report extends a [conformance.Report] with the verdict and the options that
// led to it.
type Report struct {
	*conformance.Report
	RCCVersion  string              `json:"rcc_version,omitempty"`
	Verdict     string              `json:"verdict"` // "passed", "failed", "not judged" or "interrupted"
	ExitCode    int                 `json:"exit_code"`
	Summary     string              `json:"summary"`
	Strict      bool                `json:"strict"`
	Judgement   conformance.Verdict `json:"judgement"`
	KnownReason map[string]string   `json:"known_failing_reasons,omitempty"`
	MayPass     []string            `json:"known_failing_may_pass,omitempty"`
	Repeat      map[string]string   `json:"repeat,omitempty"`   // command line that reproduces the findings, by scenario ID
	Selected    []string            `json:"selected,omitempty"` // IDs and families from the command line
	Rate        float64             `json:"rate_mb_per_s,omitempty"`
	Program     *Program            `json:"program,omitempty"` // nil in a report about a cluster
}

// Options describe a run beyond the contents of its [conformance.Report].
type Options struct {
	Terms       conformance.Terms
	Selected    []string // IDs and families from the command line
	Rate        float64  // --rate, in MB/s
	Interrupted bool
	RCCVersion  string
	Program     *Program

	// RepeatCommand returns the command line that reruns a scenario.
	RepeatCommand func(id string) string
}

// New computes the verdict, exit code and summary of a run.
func New(report *conformance.Report, opts Options) *Report {
	r := &Report{
		Report: report, RCCVersion: opts.RCCVersion, Strict: opts.Terms.Strict, Judgement: judge(report, opts.Terms),
		KnownReason: opts.Terms.KnownFailing, MayPass: opts.Terms.MayPass,
		Selected: opts.Selected, Rate: opts.Rate, Repeat: map[string]string{}, Program: opts.Program,
	}
	for i := range report.Results {
		if result := &report.Results[i]; len(result.Findings) > 0 {
			r.Repeat[result.ID] = opts.RepeatCommand(result.ID)
		}
	}
	r.decide(opts.Interrupted)
	return r
}

// decide sets the verdict, exit code and summary.
func (r *Report) decide(interrupted bool) {
	switch {
	case interrupted:
		r.Verdict = "interrupted"
		r.ExitCode = cli.ExitInterrupted
	case r.Judgement.Findings():
		r.Verdict = "failed"
		r.ExitCode = cli.ExitFindings
	case !r.Judgement.Judged():
		r.Verdict = "not judged"
		r.ExitCode = cli.ExitUndecided
	default:
		r.Verdict = "passed"
		r.ExitCode = cli.ExitOK
	}
	r.Summary = r.summaryLine()
	if r.RCCVersion != "" {
		r.Summary += "; rcc " + r.RCCVersion
	}
}

// summaryLine returns a self-contained, one-line summary of the run.
func (r *Report) summaryLine() string {
	if r.Program != nil {
		return r.programSummary()
	}
	checks := 0
	for _, n := range r.Judged {
		checks += n
	}
	selection := strings.Join(append([]string{r.selection()}, r.conditions()...), " ")
	return fmt.Sprintf("rcc check, suite %s, %s: %s; %s%s; %s invariant checks; cluster %s, %s; run %s, seed %d, %s",
		r.Suite, selection, r.verdictText(), r.counts(), r.timeoutHint(),
		thousands(checks), r.Cluster.ID, DescribeCluster(&r.Cluster), r.RunID, r.Seed, Seconds(r.Duration))
}

func (r *Report) counts() string {
	return fmt.Sprintf("%d pass, %d fail, %d warn, %d skip, %d inconclusive",
		r.Count(conformance.Pass), r.Count(conformance.Fail), r.Count(conformance.Warn), r.Count(conformance.Skip), r.Count(conformance.Inconclusive))
}

const cutShortText = "cut short by --fail-fast"

// cutShort reports whether --fail-fast skipped any scenario.
func (r *Report) cutShort() bool {
	return slices.ContainsFunc(r.Results, func(result conformance.Result) bool { return result.Reason == conformance.ReasonFailFast })
}

// selectedProfile returns the profile, or "" if the scenarios were selected by
// ID.
func (r *Report) selectedProfile() string {
	if len(r.Selected) > 0 {
		return ""
	}
	return string(r.Profile)
}

// selection describes which scenarios were run. If they were selected by ID, it
// mentions only the extended and soak profiles, which make some scenarios do
// more work.
func (r *Report) selection() string {
	switch {
	case len(r.Selected) == 0 && r.Program != nil:
		return "all cases"
	case len(r.Selected) == 0:
		return "profile " + string(r.Profile)
	case r.Profile == conformance.Extended, r.Profile == conformance.Soak:
		return abbreviate(r.Selected) + " --profile " + string(r.Profile)
	}
	return abbreviate(r.labels(r.Selected))
}

// timeoutHint suggests a larger --slow if the cluster was too slow or unavailable for
// a scenario, unless that scenario is known to fail. No timeout helps without a coordinator.
func (r *Report) timeoutHint() string {
	var ids []string
	for i := range r.Results {
		result := &r.Results[i]
		if _, known := r.KnownReason[result.ID]; !known && (result.TimedOut || result.Unanswered()) {
			if strings.Contains(result.Reason, "has no coordinator") { // a phrase of the report format
				return " (" + cli.NoCoordinatorHint + ")"
			}
			ids = append(ids, result.ID)
		}
	}
	if len(ids) == 0 {
		return ""
	}
	slow := 3.0
	if r.Under.Slow > 1 {
		slow *= r.Under.Slow
	}
	return fmt.Sprintf(" (%s hit timeouts or unavailable brokers: try --slow %g, or check the brokers)", abbreviate(ids), slow)
}

const maxIDsShown = 8

func (r *Report) verdictText() string {
	parts := []string{strings.ToUpper(r.Verdict)}
	for _, list := range []struct {
		description string
		ids         []string
	}{
		{"failed", r.Judgement.Failed},
		{"passed unexpectedly", r.Judgement.Passed},
		{"undecided", r.Judgement.Undecided},
	} {
		if len(list.ids) == 0 {
			continue
		}
		parts = append(parts, abbreviate(r.labels(list.ids))+" "+list.description)
	}
	if r.cutShort() {
		parts = append(parts, cutShortText)
	}
	if r.Judgement.Nothing {
		parts = append(parts, r.nothingDecidedText())
	}
	text := strings.Join(parts, ", ")
	if len(r.Judgement.Expected) > 0 {
		text += "; known failures: " + abbreviate(r.labels(r.Judgement.Expected))
	}
	return text + r.noMarkersText() + r.replicasText()
}

// noMarkersText qualifies the verdict on a cluster without markers, which can pass although whole
// families were skipped.
func (r *Report) noMarkersText() string {
	selected, skipped := map[string]int{}, map[string]int{}
	var families []string // one for each skipped scenario
	for i := range r.Results {
		family := r.Results[i].ID[:1]
		selected[family]++
		if r.Results[i].Reason == conformance.ReasonNoMarkers {
			skipped[family]++
			families = append(families, family)
		}
	}
	if len(families) == 0 {
		return ""
	}
	var parts []string
	for _, family := range cli.Unique(families) {
		parts = append(parts, fmt.Sprintf("%s %d of %d", FamilyName(family), skipped[family], selected[family]))
	}
	return fmt.Sprintf("; NOT CHECKED, because the cluster serves no transaction markers: %d of %s (%s)",
		len(families), cli.Plural(int64(len(r.Results)), "scenario"), strings.Join(parts, ", "))
}

// replicasText qualifies a profile's verdict on several brokers, whose replicas can differ.
func (r *Report) replicasText() string {
	if r.Program != nil || len(r.Selected) > 0 || len(r.Cluster.Brokers) < 2 || r.Profile == conformance.Replicas {
		return ""
	}
	if slices.ContainsFunc(r.resultsOf(conformance.Replicas), (*conformance.Result).Decided) {
		return ""
	}
	return "; replicas that catch up were not tested (see --profile replicas)"
}

// resultsOf returns the results of the scenarios whose smallest profile is the given one.
func (r *Report) resultsOf(profile conformance.Profile) (results []*conformance.Result) {
	for i := range r.Results {
		if s := conformance.Find(r.Results[i].ID); s != nil && s.Profile == profile {
			results = append(results, &r.Results[i])
		}
	}
	return results
}

// nothingDecidedText explains a verdict whose Nothing field is set.
func (r *Report) nothingDecidedText() string {
	for i := range r.Results {
		if r.Results[i].Decided() {
			return "no scenario of class MUST or LIVE was decided"
		}
	}
	return "no scenario was decided"
}

// abbreviate joins the first [maxIDsShown] IDs and appends the number omitted.
func abbreviate(ids []string) string {
	text := strings.Join(ids[:min(maxIDsShown, len(ids))], " ")
	if more := len(ids) - maxIDsShown; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// writers maps file name extensions to report formats.
var writers = map[string]func(*Report, io.Writer) error{
	".json": (*Report).WriteJSON, ".md": (*Report).writeMarkdown, ".xml": (*Report).writeJUnit,
}

// ValidateName returns an error unless the file name's extension selects a report
// format.
func ValidateName(file string) error {
	if writers[strings.ToLower(filepath.Ext(file))] == nil {
		return errors.New("the file name must end in .json, .md or .xml")
	}
	return nil
}

// Save writes the report to a file, in the format that its extension selects. It
// replaces an existing file atomically.
func (r *Report) Save(file string) error {
	if err := ValidateName(file); err != nil {
		return err
	}
	return writeAtomically(file, func(w io.Writer) error { return writers[strings.ToLower(filepath.Ext(file))](r, w) })
}

func writeAtomically(file string, write func(io.Writer) error) error {
	temporary, err := os.CreateTemp(filepath.Dir(file), "."+filepath.Base(file)+"-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temporary.Name()) }() // no-op after a successful rename
	if err := write(temporary); err != nil {
		_ = temporary.Close()
		return err
	}
	if err := temporary.Chmod(0o644); err != nil {
		_ = temporary.Close()
		return err
	}
	if err := temporary.Close(); err != nil {
		return err
	}
	return os.Rename(temporary.Name(), file)
}

// WriteJSON writes the report as indented JSON.
func (r *Report) WriteJSON(w io.Writer) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(r)
}

// Seconds formats d in seconds with one decimal place.
func Seconds(d time.Duration) string { return fmt.Sprintf("%.1fs", d.Seconds()) }

// thousands formats n with thousands separators.
func thousands(n int) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// readText reads a text file in any encoding that [textfile.Decode] supports.
func readText(file string) (string, error) {
	data, _, err := textfile.Read(file, textfile.ReportLimit)
	if err != nil {
		return "", err
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	return text, nil
}

// Read loads a JSON report from a file.
func Read(file string) (*Report, error) {
	text, err := readText(file)
	if err != nil {
		return nil, &cli.UsageError{Err: err}
	}
	report, err := decode(text)
	if err == nil && report.Report != nil && report.Schema == conformance.ReportSchema {
		return report, nil
	}
	problem := fmt.Errorf("%s is not a valid report (schema %s)", file, conformance.ReportSchema)
	if err != nil {
		problem = fmt.Errorf("%w: %s", problem, escape.Excerpt(err.Error(), maxTextBytes))
	}
	return nil, &cli.UsageError{Err: problem, Hint: "create a report with rcc check run --report FILE.json"}
}

// ReadCluster is like [Read], but accepts only a report about a cluster.
func ReadCluster(file string) (*Report, error) {
	report, err := Read(file)
	if err == nil && report.Program != nil {
		return nil, &cli.UsageError{Err: fmt.Errorf("%s is a report about a program, not a cluster", file), Hint: "compare such reports with rcc check matrix"}
	}
	return report, err
}

// Err returns the error that gives the command the report's exit code. A nonzero
// exit code takes precedence over err, which is then only printed.
func (r *Report) Err(a *cli.App, err error) error { return exitError(a, r.ExitCode, err) }

func exitError(a *cli.App, code int, err error) error {
	if err != nil && code != cli.ExitOK {
		a.PrintError(err)
	}
	switch code {
	case cli.ExitOK:
		return err
	case cli.ExitInterrupted:
		return cli.ErrInterrupted
	}
	return &cli.ExitCodeError{Code: code}
}

// maxStatementSlow is the largest --slow value that a conformant report may use.
// Larger values would pass a cluster that stalls consumers for minutes.
const maxStatementSlow = 4

// conditions returns the run's non-default settings, formatted as flags.
func (r *Report) conditions() []string {
	var flags []string
	settings := &r.Under
	if settings.Slow != 1 && settings.Slow != 0 {
		flags = append(flags, fmt.Sprintf("--slow %g", settings.Slow))
	}
	for _, key := range slices.Sorted(maps.Keys(settings.TopicConfig)) {
		flags = append(flags, fmt.Sprintf("--topic-config %s=%s", key, settings.TopicConfig[key]))
	}
	if settings.Parallel != conformance.DefaultParallel && settings.Parallel != 0 && r.Program == nil {
		flags = append(flags, fmt.Sprintf("--parallel %d", settings.Parallel))
	}
	if r.Rate > 0 {
		flags = append(flags, fmt.Sprintf("--rate %g", r.Rate))
	}
	if settings.ReuseTopics {
		flags = append(flags, "--reuse-topics")
	}
	if settings.MaxTime > 0 {
		flags = append(flags, "--max-time "+ShortDuration(settings.MaxTime))
	}
	return flags
}

// disqualifiers explains which of the run's settings rule out a conformant
// statement.
func (r *Report) disqualifiers() []string {
	var reasons []string
	switch slow := r.Under.Slow; {
	case slow == 0:
		reasons = append(reasons, "the report does not record its --slow value")
	case slow > maxStatementSlow:
		reasons = append(reasons, fmt.Sprintf("the run used --slow %g; the maximum is %d", slow, maxStatementSlow))
	}
	if len(r.Under.TopicConfig) > 0 {
		reasons = append(reasons, "the run used --topic-config: "+abbreviate(slices.Sorted(maps.Keys(r.Under.TopicConfig))))
	}
	return reasons
}

// ShortDuration formats d without trailing zero units: 6h instead of 6h0m0s.
func ShortDuration(d time.Duration) string {
	s := d.String()
	s, _ = strings.CutSuffix(s, "m0s")
	if s != d.String() {
		s += "m"
	}
	if cutHours, ok := strings.CutSuffix(s, "h0m"); ok {
		s = cutHours + "h"
	}
	return s
}

// DescribeCluster formats a cluster's broker count and transaction version.
func DescribeCluster(c *conformance.Cluster) string {
	return fmt.Sprintf("%s, %s", cli.Plural(int64(len(c.Brokers)), "broker"), c.Level)
}
