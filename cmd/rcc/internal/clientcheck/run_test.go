package clientcheck

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// testSlow halves the timeouts.
const testSlow = 0.5

// check runs the named cases, or all of them.
func check(t *testing.T, command []string, slow float64, names ...string) *checkreport.Report {
	t.Helper()
	config := Config{Command: command, Cases: clientcase.All(), Parallel: DefaultParallel, Slow: slow, Observe: func(*conformance.Result) {}}
	if len(names) > 0 {
		config.Cases = nil
	}
	for _, name := range names {
		config.Cases = append(config.Cases, clientcase.Find(name))
	}
	report, program, err := Run(t.Context(), config)
	require.NoError(t, err)
	return checkreport.New(report, checkreport.Options{
		Program: program, Terms: conformance.Terms{Subject: checkreport.OfProgram}, RepeatCommand: func(string) string { return "" },
	})
}

func text(r *checkreport.Report) string { return r.Text(checkreport.Style{Width: 1000, Tree: true}) }

// notPassed returns "OUTCOME reason" by the name of each case that did not pass.
func notPassed(r *checkreport.Report) map[string]string {
	results := map[string]string{}
	for _, result := range r.Results {
		if result.Outcome != conformance.Pass {
			results[result.Name] = string(result.Outcome) + " " + result.Reason
		}
	}
	return results
}

// concurrently runs subtests regardless of -parallel, because they mostly wait.
func concurrently[Test any](t *testing.T, tests map[string]Test, run func(*testing.T, string, Test)) {
	t.Helper()
	var running sync.WaitGroup
	for name, test := range tests {
		running.Go(func() { t.Run(name, func(t *testing.T) { run(t, name, test) }) })
	}
	running.Wait()
}

func TestProgramThatTrustsTheListPassesAllButOmitted(t *testing.T) {
	t.Parallel()
	r := check(t, command("commits markers"), testSlow)
	require.Len(t, r.Results, len(clientcase.All()))
	require.Equal(t, map[string]string{"omitted": "WARN LEAK"}, notPassed(r), text(r))
	require.Zero(t, r.ExitCode)
}

func TestOmittedFailsOnlyAStrictRunThatNamesIt(t *testing.T) {
	t.Parallel()
	type test struct {
		quirks         []string
		want, evidence string
		named          int // the exit code
	}
	const skipped = "SKIP " + reasonNotApplicable
	concurrently(t, map[string]test{
		"1 MiB":          {nil, "WARN LEAK", `(?s)delivered: 6 7\n.*offset 2 has batches at 2 3 4 5 6 7, and lists as aborted: pid \d+ from 4\n.*fault of Apache Kafka.*RCC6Z`, 3},
		"single batches": {[]string{"no group", "fetches single batches"}, "WARN LEAK", `offset 6 has batches at 6, and lists no aborted`, 3},
		"700 KB":         {[]string{"fetches 700 KB"}, "WARN LEAK", `delivered: 6\n`, 3},
		"a lucky start":  {[]string{"no group"}, skipped, "did not start at offset 2", 4},
		"a crash":        {[]string{"crashes"}, "WARN CRASH", "exit status 7", 3},
	}, func(t *testing.T, _ string, test test) {
		r := check(t, command(test.quirks...), testSlow, "omitted")
		require.Equal(t, map[string]string{"omitted": test.want}, notPassed(r), text(r))
		require.Regexp(t, test.evidence, text(r))
		strictExitCode := func(named ...string) int {
			terms := conformance.Terms{Subject: checkreport.OfProgram, Strict: true, Require: named}
			return checkreport.New(r.Report, checkreport.Options{Program: r.Program, Terms: terms, RepeatCommand: func(string) string { return "" }}).ExitCode
		}
		require.Zero(t, r.ExitCode)
		require.Zero(t, strictExitCode())
		require.Equal(t, test.named, strictExitCode("K-28"))
	})
}

// A program that varies its fetch size can get only complete lists.
func TestOmittedIsPassedOnlyAfterAnOmission(t *testing.T) {
	c := clientcase.Find("omitted")
	recording, err := c.Recording()
	require.NoError(t, err)
	seen := &observation{activity: newActivity(recording), values: printed{counts: map[clientcase.Record]int{}}}
	trial := &trial{Case: c, recording: recording, attempts: []*observation{seen}}
	for _, r := range trial.expected(seen) {
		seen.values.counts[r] = 1
	}
	require.Equal(t, conformance.Skip, trial.result().Outcome)
	seen.activity.omit(c.Start, clientcase.Response{})
	require.Equal(t, conformance.Pass, trial.result().Outcome)
}

func TestEachKindOfFault(t *testing.T) {
	t.Parallel()
	type test struct {
		quirk, caseName, want, evidence string
		exitCode                        int
	}
	concurrently(t, map[string]test{
		"LEAK":                      {"read_uncommitted", "abort", "FAIL LEAK", "offsets 0..2 4; LEAK, aborted, but delivered: 1 2", 3},
		"the line of a LEAK":        {"read_uncommitted", "abort", "FAIL LEAK", `printed      {"id":"RCC1Z"}`, 3},
		"EARLY":                     {"read_uncommitted", "commit-ahead", "FAIL EARLY+COMMIT", "delivered from behind an open transaction: 4 5", 3},
		"COMMIT":                    {"commits the high watermark", "commit-ahead", "FAIL COMMIT", "committed 6 while a transaction was open at 4", 3},
		"LOST":                      {"drops", "markers", "FAIL LOST", "the response for offset 0 has batches at 0 1 3 4, and lists no aborted transactions", 3},
		"LOST at the end":           {"drops", "tail", "FAIL LOST+LAG", "fetched, but not delivered: 0", 3},
		"REPEAT":                    {"rewinds", "markers", "FAIL REPEAT", "offsets 0 1 1 2 4", 3},
		"MARKER of an abort":        {"keeps markers", "abort", "FAIL MARKER", `stdout       {"id":"RCC0Z"}`, 3},
		"CRASH at the end":          {"crashes at a marker", "tail", "FAIL CRASH", "exit status 7 at the end of the log", 3},
		"MARKER":                    {"keeps markers", "markers", "FAIL MARKER", ">>3 commit marker", 3},
		"STALL":                     {"hangs", "split", "FAIL STALL", "made no progress before: 5 8 10", 3},
		"CRASH":                     {"crashes", "markers", "FAIL CRASH", `stderr       fatal: \x1b[2J]]> cannot decode`, 3},
		"LAG":                       {"", "tail", "WARN LAG", "committed 1, but the log ends at 5", 0},
		"AHEAD":                     {"commits on poll", "slow-handler", "WARN AHEAD", "committed 26, but when it was killed", 0},
		"one of several partitions": {"read_uncommitted", "partitions", "FAIL LEAK", "delivered: 0@0 0@2 1@0 2@2", 3},
	}, func(t *testing.T, _ string, test test) {
		r := check(t, command(test.quirk), testSlow, test.caseName)
		require.Equal(t, map[string]string{test.caseName: test.want}, notPassed(r), text(r))
		require.Contains(t, text(r), test.evidence)
		require.Equal(t, test.exitCode, r.ExitCode)
		require.Equal(t, test.quirk == "read_uncommitted", strings.Contains(text(r), "hint: "+uncommittedHint))
		require.NotContains(t, text(r), "no fault", "the library may lack read_committed")
	})
}

// A client that decodes in the background crashes while its handler prints earlier records.
func TestCrashNeedNotRecurAtTheSameRecord(t *testing.T) {
	t.Parallel()
	r := check(t, command("crashes later the second time", filepath.Join(t.TempDir(), "once")), testSlow, "markers")
	require.Equal(t, map[string]string{"markers": "FAIL CRASH"}, notPassed(r), text(r))
	require.Contains(t, text(r), "exit status 7 before: 2 4")
}

func TestHabitsAreNoFault(t *testing.T) {
	kafkatest.SkipIfShort(t, "starts a program for each habit and case")
	t.Parallel()
	concurrently(t, map[string]bool{
		"prints to stderr": true, "buffers": true, "prints twice, on several lines": true, "starts slowly": true, "handles slowly": true,
		"logs responses": false,
	}, func(t *testing.T, quirk string, showsMarkers bool) {
		r := check(t, command(quirk), testSlow, "markers", "open")
		require.Empty(t, notPassed(r), text(r))
		if showsMarkers && quirk != "handles slowly" {
			r = check(t, command(quirk, "keeps markers"), testSlow, "markers")
			require.Equal(t, map[string]string{"markers": "FAIL MARKER"}, notPassed(r), text(r))
		}
	})
}

func TestCasesThatDoNotApplyAreSkipped(t *testing.T) {
	t.Parallel()
	names := []string{"in-batch", "latest", "partitions", "commit-ahead", "slow-handler"}
	r := check(t, command("no group"), testSlow, append(names, "tail")...)
	want := map[string]string{}
	for _, name := range names {
		want[name] = "SKIP " + reasonNotApplicable
	}
	require.Equal(t, want, notPassed(r), text(r))
	require.Zero(t, r.ExitCode)
}

func TestNoVerdictWithoutTheControlCase(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits for timeouts")
	t.Parallel()
	type test struct {
		command []string
		slow    float64
		hint    string
	}
	concurrently(t, map[string]test{
		"no such program": {[]string{filepath.Join(t.TempDir(), "missing")}, 1, "without a shell"},
		"fails at once":   {[]string{os.Args[0], "-no-such-flag"}, 1, "see its stderr"},
		"never connects":  {[]string{"sleep", "600"}, 0.02, "sent no request"},
		"wrong topic":     {command("wrong topic"), 0.15, `looked for the topic "orders"`},
		"prints nothing":  {command("prints nothing"), testSlow, "printed no value"},
		"wrong reset":     {command("starts at the end"), testSlow, "started at the end"},
	}, func(t *testing.T, _ string, test test) {
		r := check(t, test.command, test.slow, "abort")
		require.Equal(t, 4, r.ExitCode, text(r))
		require.Equal(t, conformance.Inconclusive, r.Results[0].Outcome)
		require.Equal(t, "SKIP "+checkreport.ReasonNoControl, notPassed(r)["abort"])
		require.Contains(t, r.Program.Hint, test.hint)
	})
}

func TestUnprovedFaultsAreNoFailure(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits for timeouts")
	t.Parallel()
	type test struct {
		want     string
		exitCode int
	}
	concurrently(t, map[string]test{
		"quits":            {"the program ended with exit status 0 before the end of the case", 4},
		"echoes":           {"printed a value again without fetching it again", 0},
		"is busy printing": {"the program printed more than 4 MiB, and did not finish the case in time; log less, or raise --slow", 4},
		"drops once":       {"one of two attempts skipped records", 4},
		"crashes once":     {"CRASH in one of two attempts", 0},

		"drops another the second time": {"the two attempts skipped different records", 4},
	}, func(t *testing.T, quirk string, test test) {
		name := "markers"
		if quirk == "echoes" { // its extra lines could hide a marker
			name = "sandwich"
		}
		r := check(t, command(quirk, filepath.Join(t.TempDir(), "once")), testSlow, name)
		require.Equal(t, test.want, r.Results[1].Reason, text(r))
		require.Equal(t, test.exitCode, r.ExitCode)
	})
}

func TestOutputIsBounded(t *testing.T) {
	kafkatest.SkipIfSampling(t, "prints more than 64 MiB in each attempt")
	t.Parallel()
	const untilTheLimit = 30 // no timeout ends the attempt first
	r := check(t, command("floods"), untilTheLimit, "markers")
	require.Equal(t, "the program printed more than 64 MiB", r.Results[1].Reason, text(r))
	require.Equal(t, 4, r.ExitCode)
}

func TestSlowProgramThatBuffersHasNotStalled(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits for a slow program")
	t.Parallel()
	r := check(t, command("buffers", "handles slowly"), testSlow, "tiered")
	require.NotEqual(t, 3, r.ExitCode, text(r))
}

func TestIdleTimeoutIsNoCrash(t *testing.T) {
	t.Parallel()
	r := check(t, command("times out"), testSlow, "commit-ahead", "tail")
	require.NotEqual(t, 3, r.ExitCode, text(r))
}

// A program that gets no CPU time sends no heartbeats either.
func TestSilentProgramHasNotStalled(t *testing.T) {
	c := clientcase.Find("split")
	recording, err := c.Recording()
	require.NoError(t, err)
	for responsive, want := range map[bool]conformance.Outcome{true: conformance.Fail, false: conformance.Inconclusive} {
		seen := &observation{ending: noProgress, activity: newActivity(recording), responsive: responsive}
		seen.activity.partitions[0].offsets = []int64{0}
		trial := &trial{Case: c, recording: recording, attempts: []*observation{seen, seen}}
		require.Equal(t, want, trial.result().Outcome)
	}
}
