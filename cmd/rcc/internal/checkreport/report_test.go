package checkreport

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/conformance"
)

func sampleWithTerms(terms conformance.Terms) *Report {
	return New(clitest.SampleReport(), Options{
		Terms:         terms,
		RCCVersion:    "v1.2.3",
		RepeatCommand: func(id string) string { return "rcc check run " + id + " -b kafka-1:9092 --seed 7 --yes" },
	})
}

func TestReportFormats(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	require.Equal(t, cli.ExitFindings, r.ExitCode)
	clitest.Golden(t, "report.txt", r.Text(Style{Width: 100, Tree: true}))
	clitest.Golden(t, "report-color.txt", r.Text(Style{Width: 100, Tree: true, Color: true}))
	clitest.Golden(t, "report-no-tree.txt", r.Text(Style{Width: DefaultWidth}))
	var b bytes.Buffer
	require.NoError(t, r.WriteJSON(&b))
	clitest.Golden(t, "report.json", b.String())
	b.Reset()
	require.NoError(t, r.writeJUnit(&b))
	clitest.Golden(t, "report.xml", b.String())
	b.Reset()
	require.NoError(t, r.writeMarkdown(&b))
	clitest.Golden(t, "report.md", b.String())
}

func TestReportWithKnownFailures(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{KnownFailing: map[string]string{
		"A-02": "issue 12", "A-01": "", "A-07": "takes too long", "L-01": "fixed?",
	}})
	require.Equal(t, cli.ExitFindings, r.ExitCode) // L-01 passes
	clitest.Golden(t, "known.txt", r.Text(Style{Width: 100, Tree: true}))
	var b bytes.Buffer
	require.NoError(t, r.writeJUnit(&b))
	clitest.Golden(t, "known.xml", b.String())

	r = sampleWithTerms(conformance.Terms{KnownFailing: map[string]string{"A-02": "", "A-01": "", "A-07": ""}})
	require.Equal(t, cli.ExitOK, r.ExitCode, "%+v", r.Judgement)
	r = sampleWithTerms(conformance.Terms{KnownFailing: map[string]string{"A-02": "", "A-01": ""}})
	require.Equal(t, cli.ExitUndecided, r.ExitCode, "%+v", r.Judgement)
	r = sampleWithTerms(conformance.Terms{Strict: true, KnownFailing: map[string]string{"A-02": "", "A-01": "", "A-07": ""}})
	require.Equal(t, cli.ExitFindings, r.ExitCode, "%+v", r.Judgement)
	require.Equal(t, []string{"L-02"}, r.Judgement.Failed)
}

func TestLongFindingIsTruncated(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	result := &r.Results[3]
	f := &result.Findings[0]
	f.Observed = strings.Repeat("many words ", 500)
	f.Requirement = f.Observed
	f.Consequence = f.Observed
	f.Expected = f.Observed
	f.Bytes = bytes.Repeat([]byte{1}, 4096)
	f.Exchanges = append(f.Exchanges, f.Exchanges...)
	f.Exchanges = append(f.Exchanges, f.Exchanges...)
	var batches []string
	for i := range 200 {
		batches = append(batches, fmt.Sprintf("%d committed pid 7/1", i))
	}
	f.Log = strings.Join(batches, " | ")
	f.Offset = 150
	for _, width := range []int{60, 80, 100, DefaultWidth} {
		text := r.findingText(result, f, Style{Width: width})
		require.LessOrEqual(t, strings.Count(text, "\n"), maxFindingRows, "width %d", width)
		require.Contains(t, text, ">>150 committed pid 7/1<<")
		require.Contains(t, text, "rcc check run A-02 -b kafka-1:9092 --seed 7 --yes")
	}
}

func TestReportEscapesControlCharacters(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	r.Results[2].Reason = "refused: \x1b]0;owned\x07\n"
	r.Cluster.ID = "\x1b[2J"
	r.decide(false)
	text := r.Text(Style{Width: 100, Tree: true})
	require.NotContains(t, text, "\x1b")
	require.NotContains(t, text, "\x07")
	var b bytes.Buffer
	require.NoError(t, r.writeJUnit(&b))
	require.NotContains(t, b.String(), "\x1b")
	require.NotContains(t, b.String(), "\uFFFD")
}

// Text from the cluster appears only in indented code blocks, which follow a blank
// line.
func TestMarkdownKeepsClusterTextInCodeBlocks(t *testing.T) {
	const text = "EVIL\n# EVIL\r```\n\n<img src=EVIL> | [EVIL](x) @EVIL \x1b[2J"
	r := sampleWithTerms(conformance.Terms{KnownFailing: map[string]string{"A-02": text}})
	r.Cluster.ID = text
	r.Left = []string{text}
	r.Repeat["A-02"] = text
	for i := range r.Results {
		r.Results[i].Reason = text
		r.Results[i].Detail = text
		for k := range r.Results[i].Findings {
			f := &r.Results[i].Findings[k]
			f.Expected = text
			f.Observed = text
			f.Topic = text
			f.Log = text
			f.Exchanges = []string{text}
		}
	}
	r.decide(false)
	var b strings.Builder
	require.NoError(t, r.writeMarkdown(&b))
	require.Contains(t, b.String(), "<img src=EVIL>")
	require.NotRegexp(t, "[\r\x1b]", b.String())
	require.NotRegexp(t, `(?m)^ {0,3}(EVIL|[^ \n].*EVIL)`, b.String())
	require.NotRegexp(t, `(?m)^[^ \n].*\n    `, b.String())

	m := &Matrix{}
	r.Results[1].ID = "|\n<i>"
	m.add("*x*.json", r)
	require.NoError(t, m.WriteMarkdown(&b))
	require.Contains(t, b.String(), `| \*x\* |`)
	require.NotContains(t, b.String(), "<i>")
}

func TestFilesAreReadInAnyEncoding(t *testing.T) {
	var report strings.Builder
	sample := sampleWithTerms(conformance.Terms{})
	require.NoError(t, sample.WriteJSON(&report))
	inUTF16 := func(order binary.ByteOrder) func(string) string {
		return func(s string) string {
			data, err := binary.Append(nil, order, utf16.Encode([]rune("\uFEFF"+strings.ReplaceAll(s, "\n", "\r\n"))))
			require.NoError(t, err)
			return string(data)
		}
	}
	for name, encode := range map[string]func(string) string{
		"BOM":      func(s string) string { return "\uFEFF" + s },
		"CR":       func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
		"UTF-16LE": inUTF16(binary.LittleEndian),
		"UTF-16BE": inUTF16(binary.BigEndian),
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "file")
			require.NoError(t, os.WriteFile(file, []byte(encode("A-01 # café\nL-02?\n")), 0o600))
			known, mayPass, err := ReadKnownFailing(file)
			require.NoError(t, err)
			require.Equal(t, map[string]string{"A-01": "café", "L-02": ""}, known)
			require.Equal(t, []string{"L-02"}, mayPass)

			require.NoError(t, os.WriteFile(file, []byte(encode(report.String())), 0o600))
			got, err := Read(file)
			require.NoError(t, err)
			require.Equal(t, sample.Results, got.Results)
		})
	}
}

func TestSaveWritesJSONWithSchema(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	file := filepath.Join(t.TempDir(), "report.json")
	require.NoError(t, r.Save(file))
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	var got struct {
		Schema   string `json:"schema"`
		Suite    string `json:"suite_version"`
		Verdict  string `json:"verdict"`
		ExitCode int    `json:"exit_code"`
	}
	require.NoError(t, json.Unmarshal(text, &got))
	require.Equal(t, conformance.ReportSchema, got.Schema)
	require.Equal(t, "0.1", got.Suite)
	require.Equal(t, "failed", got.Verdict)
	require.Equal(t, cli.ExitFindings, got.ExitCode)
	left, err := os.ReadDir(filepath.Dir(file))
	require.NoError(t, err)
	require.Len(t, left, 1)
}

func TestKnownFailingFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "known.txt")
	require.NoError(t, os.WriteFile(file, []byte("# a broker\n\nA-01 # empty list # always\n l-02\nL-11? # flaky\n"), 0o600))
	known, mayPass, err := ReadKnownFailing(file)
	require.NoError(t, err)
	require.Equal(t, map[string]string{"A-01": "empty list # always", "L-02": "", "L-11": "flaky"}, known)
	require.Equal(t, []string{"L-11"}, mayPass)
	require.NoError(t, os.WriteFile(file, []byte("A-01\nA-99\n"), 0o600))
	_, _, err = ReadKnownFailing(file)
	require.ErrorContains(t, err, `known.txt, line 2: unknown scenario "A-99"`)
}

func TestExitCodePrecedence(t *testing.T) {
	failed, undecided := conformance.Verdict{Failed: []string{"A-01"}, Undecided: []string{"A-02"}}, conformance.Verdict{Undecided: []string{"A-02"}}
	for _, tt := range []struct {
		name        string
		judgement   conformance.Verdict
		interrupted bool
		want        int
	}{
		{"interrupt overrides failure", failed, true, cli.ExitInterrupted},
		{"failure overrides undecided", failed, false, cli.ExitFindings},
		{"unexpected pass", conformance.Verdict{Passed: []string{"A-01"}}, false, cli.ExitFindings},
		{"undecided", undecided, false, cli.ExitUndecided},
		{"nothing decided", conformance.Verdict{Nothing: true}, false, cli.ExitUndecided},
		{"passed", conformance.Verdict{}, false, cli.ExitOK},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := &Report{Report: &conformance.Report{}, Judgement: tt.judgement}
			r.decide(tt.interrupted)
			require.Equal(t, tt.want, r.ExitCode)
			var errs bytes.Buffer
			a := cli.NewApp(nil, nil, &errs)
			require.Equal(t, tt.want, a.Exit(t.Context(), r.Err(a, nil)))
			if tt.want == cli.ExitOK {
				require.Equal(t, cli.ExitError, a.Exit(t.Context(), r.Err(a, os.ErrNotExist)))
			} else {
				require.Equal(t, tt.want, a.Exit(t.Context(), r.Err(a, os.ErrNotExist)))
				require.Contains(t, errs.String(), "not exist")
			}
		})
	}
}

func TestShortDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{
		6 * time.Hour: "6h", 90 * time.Minute: "1h30m", 45 * time.Second: "45s", 5 * time.Minute: "5m", 0: "0s", 10*time.Hour + time.Second: "10h0m1s",
	} {
		require.Equal(t, want, ShortDuration(d))
	}
}

func TestSkipDetailAppearsInEveryFormat(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	r.Results[4].Detail = "create topic x: INVALID_CONFIG: no such key"
	var b bytes.Buffer
	require.NoError(t, r.writeJUnit(&b))
	require.Contains(t, b.String(), `<skipped message="max-time: create topic x: INVALID_CONFIG: no such key"`)
	require.NoError(t, r.WriteJSON(&b))
	require.Contains(t, b.String(), `"detail": "create topic x: INVALID_CONFIG: no such key"`)
	require.Contains(t, NewStatement(r, &Implementation{}).Skipped, "A-07: max-time: create topic x: INVALID_CONFIG: no such key")
}

func TestSummarySuggestsSlowAfterTimeouts(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	require.NotContains(t, r.summaryLine(), "hit timeouts")
	r.Results[2].Cause = conformance.CauseUnavailable
	require.Contains(t, r.summaryLine(), "1 inconclusive (A-01 hit timeouts or unavailable brokers: try --slow 3, or check the brokers); ")
	r.Under.Slow = 2
	require.Contains(t, r.summaryLine(), "--slow 6")
	for range 100 {
		r.Results = append(r.Results, r.Results[0])
	}
	r.Results[3].TimedOut = true
	require.Contains(t, r.summaryLine(), "(A-01 A-02 hit timeouts")
	r.KnownReason = map[string]string{"A-01": "", "A-02": ""}
	require.NotContains(t, r.summaryLine(), "hit timeouts")
}

func TestResultLineSaysWhatGaveTheOutcome(t *testing.T) {
	habit := conformance.Finding{Subject: conformance.OfCluster, Outcome: conformance.Warn, Invariant: "U1"}
	endOffsets := conformance.Finding{Subject: conformance.OfCluster, Outcome: conformance.Fail, Invariant: "U12"}
	refused := conformance.Finding{Subject: conformance.OfCluster, Outcome: conformance.Warn, Expected: "NONE", Observed: strings.Repeat("é", 100)}
	for _, tt := range []struct {
		outcome  conformance.Outcome
		findings []conformance.Finding
		want     string
	}{
		{conformance.Warn, []conformance.Finding{habit, habit}, "only U1 ordered-bounds"},
		{conformance.Fail, []conformance.Finding{refused, habit, endOffsets}, "only U12 consistent-end-offsets"},
		{conformance.Warn, []conformance.Finding{habit, refused}, "expected NONE, observed " + strings.Repeat("é", maxBriefRunes) + "...; U1 ordered-bounds"},
	} {
		_, reason, _ := strings.Cut(ResultLine(&conformance.Result{Outcome: tt.outcome, Findings: tt.findings}, "", Style{}), "0.0s  ")
		require.Equal(t, tt.want, reason)
	}
}

func TestOmittedFindingsAreCounted(t *testing.T) {
	for _, tt := range []struct {
		name     string
		repeated []int // Repeated of each finding; findings alternate between two kinds
		want     string
	}{
		{"none", []int{0, 0}, ""},
		{"kept", []int{0, 0, 0}, "1 more finding of 1 kind in this scenario: see --report FILE.json"},
		{"counted", []int{7, 0}, "7 more findings of 1 kind in this scenario: details not stored"},
		{"both", []int{7, 5, 0, 0}, "14 more findings of 2 kinds in this scenario: see --report FILE.json for 2 of them; the rest were not stored"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := sampleWithTerms(conformance.Terms{})
			result := conformance.Result{ID: "A-02"}
			for i, n := range tt.repeated {
				result.Findings = append(result.Findings, conformance.Finding{Outcome: conformance.Fail, Requirement: fmt.Sprint(i % 2), Repeated: n, Offset: -1})
			}
			var b strings.Builder
			r.writeFindings(&b, &result, Style{Width: DefaultWidth})
			require.Equal(t, tt.want != "", strings.Contains(b.String(), "in this scenario"))
			require.Contains(t, b.String(), tt.want)
		})
	}
}

func TestSummaryNamesExtendedProfileWithIDs(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	r.Selected = []string{"O-08"}
	r.Profile = conformance.Extended
	require.Contains(t, r.summaryLine(), ", O-08 --profile extended: ")
}

func TestMarkdownEscapesMarkup(t *testing.T) {
	require.Equal(t, `\<b\>\|x`, inline("<b>|x"))
}

func TestSummarySaysIfReplicasWereNotTested(t *testing.T) {
	const text = "replicas that catch up were not tested"
	r := sampleWithTerms(conformance.Terms{})
	r.Results = append(r.Results, conformance.Result{ID: "N-02", Outcome: conformance.Skip})
	require.Contains(t, r.summaryLine(), text)
	r.Results = append(r.Results, conformance.Result{ID: "N-01", Outcome: conformance.Pass})
	require.NotContains(t, r.summaryLine(), text)

	r = sampleWithTerms(conformance.Terms{})
	r.Cluster.Brokers = []int32{1}
	require.NotContains(t, r.summaryLine(), text)
}

func TestSummarySaysWhatMissingMarkersLeftUnchecked(t *testing.T) {
	r := New(&conformance.Report{Results: []conformance.Result{
		{ID: "L-01", Class: conformance.Must, Outcome: conformance.Pass},
		{ID: "F-01", Class: conformance.Must, Outcome: conformance.Skip, Reason: conformance.ReasonNoMarkers},
		{ID: "F-02", Class: conformance.Must, Outcome: conformance.Pass},
		{ID: "R-03", Class: conformance.Must, Outcome: conformance.Skip, Reason: conformance.ReasonNoHook},
	}}, Options{})
	require.Contains(t, r.Summary, "PASSED; NOT CHECKED, because the cluster serves no transaction markers: 1 of 4 scenarios ("+FamilyName("F")+" 1 of 2)")
}
