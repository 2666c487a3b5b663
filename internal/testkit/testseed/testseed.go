// Package testseed seeds random tests, and prints the commands that replay them.
//
// The seeds are fixed, so that a change fails only for its own faults. The environment
// variable TEST_SEED is added to all of them, which draws other cases.
//
// The commands go to standard output before a test runs, because a hang or a crash loses
// the test's log. "go test" shows that output if the package fails.
//
// Call these functions outside synctest bubbles.
package testseed

import (
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/internal/testkit/bubble"
)

const variable = "TEST_SEED"

// Add returns the sum of a test's fixed seed and TEST_SEED, and prints the replay command.
func Add(t testing.TB, fixed uint64) uint64 {
	t.Helper()
	Announce(t)
	text := os.Getenv(variable)
	if text == "" {
		return fixed
	}
	offset, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		t.Fatalf("%s=%q, want a number from 0 to 2^63-1", variable, text)
	}
	return fixed + offset
}

// Series returns n consecutive seeds from TEST_SEED on, and prints the replay command. Under -short it returns
// a fifth of them, as rapid does, but at least one. With the race detector too, it returns one.
func Series(t testing.TB, n uint64) []uint64 {
	t.Helper()
	switch {
	case testing.Short() && bubble.RaceDetector:
		n = min(n, 1)
	case testing.Short():
		n = (n + 4) / 5
	}
	first := Add(t, 0)
	seeds := make([]uint64, n)
	for i := range n {
		seeds[i] = first + i
	}
	return seeds
}

// Salt returns a second seed, which gives each variant of a test its own cases.
func Salt(variant string) uint64 { return uint64(crc32.ChecksumIEEE([]byte(variant))) }

var rapidSeeded sync.Once

// Rapid seeds the property tests of pgregory.net/rapid, unless -rapid.seed does, and prints
// the replay command. Call it before rapid.Check.
func Rapid(t testing.TB) {
	t.Helper()
	seed := Add(t, 1)
	rapidSeeded.Do(func() {
		if flag.Lookup("rapid.seed").Value.String() != "0" {
			return
		}
		if err := flag.Set("rapid.seed", strconv.FormatUint(seed, 10)); err != nil {
			t.Fatal(err)
		}
	})
}

// slowCase is the real time after which [Watch] suspects a hang.
var slowCase = 30 * time.Second

// Watch prints the command that replays one case of a long series, if the case seems to
// hang. The flags select the case. Call stop when the case ends.
func Watch(t testing.TB, flags ...string) (stop func()) {
	began := time.Now()
	timer := time.AfterFunc(slowCase, func() {
		fmt.Printf("a case of %s is still running after %v; replay it with: %s\n", t.Name(), time.Since(began).Round(time.Second), Command(t, flags...))
	})
	return func() { timer.Stop() }
}

// Announce prints the replay command of a test that chooses its own seed. The flags repeat
// that choice.
func Announce(t testing.TB, flags ...string) {
	fmt.Printf("%s has started; replay it with: %s\n", t.Name(), Command(t, flags...))
}

// startDir is the directory of the package under test; a test may leave it.
var startDir, _ = os.Getwd()

// Command returns a shell command that repeats the test with this run's environment, build
// and flags, followed by the given flags. It works in the repository's root.
func Command(t testing.TB, flags ...string) string {
	var words []string
	for _, name := range []string{variable, "KAFKA_TEST", "KAFKA_VERSION", "KAFKA_BROKERS"} {
		if value := os.Getenv(name); value != "" {
			words = append(words, name+"="+escape.Shell(value))
		}
	}
	run := "-run=^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	args := slices.Concat([]string{"go", "-C", packageDir(), "test"}, buildFlags(), []string{"-timeout=0", run}, ownFlags(os.Args[1:]), flags)
	for _, arg := range args {
		words = append(words, escape.Shell(arg))
	}
	return strings.Join(words, " ")
}

// packageDir returns startDir, relative to the repository's root if that is found.
func packageDir() string {
	for root := startDir; root != filepath.Dir(root); root = filepath.Dir(root) {
		if _, err := os.Stat(filepath.Join(root, ".ci")); err == nil {
			return strings.TrimPrefix(startDir, root+string(filepath.Separator))
		}
	}
	return startDir
}

func buildFlags() (flags []string) {
	if testing.Short() {
		flags = append(flags, "-short")
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return flags
	}
	for _, setting := range info.Settings {
		if setting.Key == "-race" || setting.Key == "-tags" {
			flags = append(flags, setting.Key+"="+setting.Value)
		}
	}
	return flags
}

// ownFlags drops the flags of package testing, which "go test" passes as -test.name=value.
func ownFlags(args []string) []string {
	return slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return strings.HasPrefix(arg, "-test.") })
}
