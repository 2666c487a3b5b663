package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"path"
	"slices"
	"strings"
)

// event is a line of "go test -json".
type event struct {
	testID
	Action  string
	Output  string
	Elapsed float64
}

// report turns the events of "go test -json" into results, and into the output that
// "go test" would print without -v.
type report struct {
	out     io.Writer
	results []result
	running []testID            // in the order of their start
	output  map[testID][]string // of running tests, and of packages under an empty test name
}

func readEvents(events io.Reader, out io.Writer) ([]result, error) {
	r := &report{out: out, output: map[testID][]string{}}
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) == nil {
			r.add(e)
		} else {
			printf(out, "%s", line)
		}
		if errors.Is(err, io.EOF) {
			return r.results, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

func (r *report) add(e event) {
	switch e.Action {
	case "build-output":
		printf(r.out, "%s", e.Output)
	case "run":
		r.running = append(r.running, e.testID)
	case "output":
		r.addOutput(e)
	case string(passed), string(failed), string(skipped):
		if e.Test == "" {
			r.endPackage(e)
		} else {
			r.endTest(e.testID, outcome(e.Action), e.Elapsed)
		}
	}
}

func (r *report) addOutput(e event) {
	if strings.HasPrefix(e.Output, "=== ") { // RUN, PAUSE, CONT or NAME
		return
	}
	// A crash can be attributed to a test that has ended, and a line of package testseed to
	// any parallel test.
	if !slices.Contains(r.running, e.testID) || strings.Contains(e.Output, "; replay it with: ") {
		e.Test = ""
	}
	r.output[e.testID] = append(r.output[e.testID], e.Output)
}

func (r *report) endTest(id testID, o outcome, seconds float64) {
	res := result{testID: id, Outcome: o, Seconds: seconds}
	lines := r.output[id]
	if o == failed {
		printf(r.out, "=== %s %s\n%s", id.Package, id.Test, strings.Join(lines, ""))
	}
	if o == skipped {
		res.Reason = skipReason(lines)
	}
	r.results = append(r.results, res)
	r.running = slices.DeleteFunc(r.running, func(other testID) bool { return other == id })
	delete(r.output, id)
}

// skipReason returns the line before "--- SKIP". Output of parallel tests can follow that line.
func skipReason(lines []string) string {
	i := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "--- SKIP") })
	if i < 1 {
		return ""
	}
	return strings.TrimSpace(lines[i-1])
}

// endPackage fails the tests that a timeout or a crash left running.
func (r *report) endPackage(e event) {
	for _, id := range slices.Clone(r.running) {
		if id.Package == e.Package {
			r.endTest(id, failed, 0)
		}
	}
	lines := r.output[e.testID]
	delete(r.output, e.testID)
	switch outcome(e.Action) {
	case failed:
		printf(r.out, "%s", strings.Join(lines, ""))
	case passed:
		printf(r.out, "ok  %s %.1f s\n", e.Package, e.Elapsed)
	case skipped: // no test files
	}
}

// printSlow lists the tests above a second, with the longest time of the test or a subtest.
func printSlow(results []result, out io.Writer) {
	listed := map[testID]bool{}
	for _, r := range slices.SortedStableFunc(slices.Values(results), func(a, b result) int { return cmp.Compare(b.Seconds, a.Seconds) }) {
		test, _, _ := strings.Cut(r.Test, "/")
		if id := (testID{r.Package, test}); r.Seconds > 1 && !listed[id] {
			listed[id] = true
			printf(out, "slow: %4.1f s %s %s\n", r.Seconds, path.Base(r.Package), test)
		}
	}
}
