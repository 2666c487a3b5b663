package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

func writeFiles(t *testing.T, files map[string]string) {
	t.Helper()
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o700))
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	}
}

func git(t *testing.T, args ...string) {
	t.Helper()
	_, err := output("git", append([]string{"-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"}, args...)...)
	require.NoError(t, err)
}

// enterModule changes to a new module named m.
func enterModule(t *testing.T, files map[string]string) {
	t.Helper()
	t.Chdir(t.TempDir())
	t.Setenv("GOWORK", "")
	writeFiles(t, map[string]string{"go.mod": "module m\ngo 1.26\n"})
	writeFiles(t, files)
}

func citest(args ...string) (string, error) {
	var out strings.Builder
	err := execute(args, &out)
	return out.String(), err
}

// up hides the fixtures' paths from citest, when it reads this file.
const up = "." + "."

var sampleRepository = map[string]string{
	"LICENSE":               "",
	"docs/guide.md":         "",
	"docs/other.md":         "",
	"testdata/logs/a.txt":   "",
	"testdata/unread/a.txt": "",

	"core/core.go":        "package core\nimport _ \"embed\"\n//go:embed notes.md\nvar notes string",
	"core/notes.md":       "",
	"core/table.txt":      "",
	"core/testdata/a.txt": "",
	"core/core_test.go": `package core
var logs = "` + up + `/testdata/logs/*.txt"
type fixture struct{}
func (fixture) load() string { return logs }
func TestLogs() { fixture{}.load() }
func TestPure() {}`,

	"helper/helper.go": "package helper",
	"tagged/tagged.go": "package tagged",
	"lib/lib.go":       "package lib\nimport _ \"m/core\"",
	"lib/race_test.go": "//go:build race\npackage lib\nimport _ \"m/tagged\"",
	"lib/lib_test.go": `package lib_test
import _ "m/helper"
func TestGuide() { filepath.Join("` + up + `", "docs", "guide.md") }
func TestOther() { _ = "sub/testdata/a.txt" }`,

	"lib/sub/sub.go":         "package sub",
	"lib/sub/testdata/a.txt": "",

	"cli/cli.go": "package main\nimport _ \"m/lib\"",
	"cli/cli_test.go": `package main
const root = "` + up + `"
func TestManual() { _ = root }
func TestCommand() {}`,

	"setup/setup_test.go": `package setup
func TestMain() { _ = "` + up + `/testdata/logs" }`,

	"programs/go.mod":           "module m/programs\ngo 1.26\nrequire m v0.0.0\nreplace m => " + up + "/",
	"programs/go.work":          "go 1.26\nuse .",
	"programs/programs_test.go": "package programs",
	"programs/one/main.go":      "package main\nimport _ \"m/helper\"",
}

func TestSelect(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs the go command")
	const everything = "cli core lib programs setup"
	enterModule(t, sampleRepository)
	dir, err := os.Getwd()
	require.NoError(t, err)
	link := filepath.Join(t.TempDir(), "link")
	require.NoError(t, os.Symlink(dir, link))
	t.Chdir(link)
	git(t, "init")
	git(t, "add", ".")
	git(t, "commit", "-m", "start")
	selected := func(t *testing.T, revision string) string {
		out, err := citest("select", revision, filepath.Join(t.TempDir(), "selection"))
		require.NoError(t, err)
		var words []string
		for line := range strings.Lines(out) {
			if dir, ok := strings.CutPrefix(line, "run   "); ok {
				words = append(words, strings.TrimSpace(dir))
			} else if dir, tests, ok := strings.Cut(strings.TrimPrefix(line, "skip  "), ", except "); ok {
				words = append(words, dir+":"+strings.TrimSpace(tests))
			}
		}
		return strings.Join(words, " ")
	}
	require.Empty(t, selected(t, "HEAD"))

	for file, want := range map[string]string{
		"core/core.go":           "cli core lib",
		"core/notes.md":          "cli core lib",
		"core/table.txt":         "cli core lib",
		"core/core_test.go":      "cli:TestManual core",
		"core/testdata/a.txt":    "cli:TestManual core",
		"helper/helper.go":       "cli:TestManual lib programs",
		"tagged/tagged.go":       "cli:TestManual lib",
		"cli/cli.go":             "cli",
		"lib/sub/testdata/a.txt": "cli:TestManual lib:TestOther",
		"programs/one/main.go":   "cli:TestManual programs",
		"docs/guide.md":          "cli:TestManual lib:TestGuide",
		"docs/other.md":          "cli:TestManual",
		"docs/new page.md":       "cli:TestManual",
		"testdata/logs/a.txt":    "cli:TestManual core:TestLogs setup",
		"testdata/logs/new.txt":  "cli:TestManual core:TestLogs setup",
		"testdata/unread/a.txt":  everything,
		"LICENSE":                everything,
		"go.mod":                 everything,
		"programs/go.mod":        everything,
	} {
		t.Run(file, func(t *testing.T) {
			old, _ := os.ReadFile(file) // some files are new
			writeFiles(t, map[string]string{file: string(old) + "\n"})
			defer git(t, "reset", "--hard")
			defer git(t, "add", ".")
			require.Equal(t, want, selected(t, "HEAD"))
		})
	}

	git(t, "mv", "docs/guide.md", "docs/moved.md")
	git(t, "commit", "-m", "move")
	require.Equal(t, "cli:TestManual lib:TestGuide", selected(t, "HEAD~"), "the old name counts")
	git(t, "rm", "helper/helper.go")
	require.Equal(t, everything, selected(t, "HEAD"), "a deleted package")
	for _, revision := range []string{"nonsense", "--output=x", ""} {
		_, err := citest("select", revision, "selection")
		require.ErrorContains(t, err, "is not a commit")
	}
}

const sampleTests = `package p
import ("fmt"; "os"; "testing")
func needsTier(t *testing.T) { if os.Getenv("TIER") == "" { t.Skip("slow: run with KAFKA_TEST=full") } }
func TestFast(t *testing.T) { t.Log("quiet"); fmt.Println("TestFault has started; replay it with: seed 7") }
func TestSlow(t *testing.T) { needsTier(t); t.Run("child", func(*testing.T) {}) }
func TestSlowest(t *testing.T) { t.Skip("by hand") }
func TestBoth(t *testing.T) {
	t.Run("a (b)|c/fake", func(*testing.T) {})
	t.Run("a (b)|c/real", needsTier)
}
func TestFault(t *testing.T) {
	switch os.Getenv("FAULT") {
	case "fail": t.Error("wrong value")
	case "hang": t.Log("last words"); select {}
	case "exit": os.Exit(3)
	}
}`

func outcomes(t *testing.T, file string) (all []string) {
	t.Helper()
	results, err := readResults(file)
	require.NoError(t, err)
	for _, r := range results {
		all = append(all, fmt.Sprint(r.Test, " ", r.Outcome))
	}
	slices.Sort(all)
	return all
}

func TestRun(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs the go command")
	enterModule(t, map[string]string{"p/p_test.go": sampleTests, "broken/b_test.go": "package b\nvar _ = missing"})
	run := func(results string, args ...string) (string, error) {
		return citest(append([]string{"run", "-results", results}, args...)...)
	}

	t.Run("each test must run in some step", func(t *testing.T) {
		out, err := run("first", "go", "test", "./p")
		require.NoError(t, err)
		require.NotContains(t, out, "quiet")
		t.Setenv("TIER", "1")
		_, err = run("second", "go", "test", "./p")
		require.NoError(t, err)

		writeFiles(t, map[string]string{"none": "# nothing\n", "listed": "p TestSlowest takes hours\n", "bare": "p TestSlowest\n"})
		out, err = citest("skipped", "none", "first", "second")
		require.ErrorContains(t, err, "1 tests were skipped in every step")
		require.Regexp(t, `m/p TestSlowest\n.*by hand`, out)
		_, err = citest("skipped", "listed", "first", "second")
		require.NoError(t, err)
		t.Setenv("KAFKA_TEST", "local")
		out, err = citest("skipped", "none", "first")
		require.ErrorContains(t, err, "1 tests were skipped in every step")
		require.Contains(t, out, "2 are left to --full")
		t.Setenv("KAFKA_TEST", "full")
		_, err = citest("skipped", "listed", "first")
		require.ErrorContains(t, err, "2 tests were skipped in every step")
		_, err = citest("skipped", "bare", "first", "second")
		require.ErrorContains(t, err, "bare:1: want a package, a test and a reason")
	})

	t.Run("selection", func(t *testing.T) {
		writeFiles(t, map[string]string{"selection": `{"m/p": {"Names": ["TestFast", "TestFault", "TestSlow"]}}`})
		_, err := run("selected", "-selection", "selection", "go", "test", "-run=Fa", "-skip=ult$", "./...")
		require.NoError(t, err)
		require.Equal(t, []string{"TestFast pass"}, outcomes(t, "selected"))
	})

	for fault, want := range map[string]string{"fail": "wrong value", "hang": "(?s)last words.*timed out", "exit": "TestFault"} {
		t.Run(fault, func(t *testing.T) {
			t.Setenv("FAULT", fault)
			out, err := run(fault, "go", "test", "-timeout=2s", "-run=Fault", "./p")
			require.Error(t, err)
			require.Regexp(t, want, out)
			require.Equal(t, []string{"TestFault fail"}, outcomes(t, fault))
		})
	}

	t.Run("a replay command under another test's name", func(t *testing.T) {
		t.Setenv("FAULT", "fail")
		out, err := run("replay", "go", "test", "./p")
		require.Error(t, err)
		require.Contains(t, out, "seed 7")
	})

	t.Run("compile error", func(t *testing.T) {
		out, err := run("compiled", "go", "test", "./broken")
		require.Error(t, err)
		require.Contains(t, out, "undefined: missing")
	})
}

func TestSkipReasonIgnoresLaterOutput(t *testing.T) {
	const events = `{"Test":"TestA","Action":"run"}
{"Test":"TestA","Action":"output","Output":"    a_test.go:1: too slow\n"}
{"Test":"TestA","Action":"output","Output":"--- SKIP: TestA (0.00s)\n"}
{"Test":"TestA","Action":"output","Output":"output of a parallel test\n"}
{"Test":"TestA","Action":"skip"}`
	results, err := readEvents(strings.NewReader(events), t.Output())
	require.NoError(t, err)
	require.Len(t, results, 1)
	require.Equal(t, "a_test.go:1: too slow", results[0].Reason)
}

func TestRemainingOmitsOnlyTestsThatTheShortTierHasRunInFull(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs the go command")
	enterModule(t, map[string]string{
		"a/a_test.go": `package a
import "testing"
func cases() int { if testing.Short() { return 1 }; return 9 }
func TestSame(t *testing.T) { t.Run("x", func(*testing.T) {}) }
func TestMoreCases(t *testing.T) { cases() }
func TestSkipsAPart(t *testing.T) { t.Run("real", func(t *testing.T) { t.Skip() }); t.Run("fake", func(*testing.T) {}) }`,
		"a/tagged_test.go": "//go:build other\npackage a\nimport \"testing\"\nfunc TestTagged(*testing.T) {}",
		"b/b_test.go":      "package b\nimport \"testing\"\nfunc TestUnseen(*testing.T) {}",
	})
	git(t, "init")
	_, err := citest("run", "-results", "short", "go", "test", "-short", "./a")
	require.NoError(t, err)

	_, err = citest("remaining", "", "all", "short")
	require.NoError(t, err)
	remaining, err := readSelection("all")
	require.NoError(t, err)
	require.Equal(t, selection{"m/a": {Names: []string{"TestMoreCases", "TestSkipsAPart", "TestTagged"}}, "m/b": {All: true}}, remaining)

	require.NoError(t, selection{"m/a": {Names: []string{"TestMoreCases", "TestSame"}}}.write("since"))
	_, err = citest("remaining", "since", "some", "short")
	require.NoError(t, err)
	remaining, err = readSelection("some")
	require.NoError(t, err)
	require.Equal(t, selection{"m/a": {Names: []string{"TestMoreCases"}}}, remaining)
}

func TestSlowTestsAreListedOnce(t *testing.T) {
	var out strings.Builder
	printSlow([]result{
		{testID: testID{"m/a", "TestQuick"}, Seconds: 0.9}, {testID: testID{"m/a", "TestSlow/x"}, Seconds: 3}, {testID: testID{"m/a", "TestSlow"}, Seconds: 2},
	}, &out)
	require.Equal(t, "slow:  3.0 s a TestSlow\n", out.String())
}
