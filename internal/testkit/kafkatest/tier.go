package kafkatest

import (
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"
)

// This file decides which tests run. There are two switches: -short, and KAFKA_TEST.

// The values of KAFKA_TEST.
const (
	modeLocal = "local" // tests may start shared brokers and other programs
	modeFull  = "full"  // and private brokers; the costliest tests run all of their cases
)

func startsBrokers() bool {
	mode := os.Getenv("KAFKA_TEST")
	return mode == modeLocal || mode == modeFull
}

// SkipIfShort skips a test with bulk data or a long real wait under -short.
func SkipIfShort(t testing.TB, reason string) {
	t.Helper()
	requireRealTime(t)
	if testing.Short() {
		t.Skip(reason + ": run without -short")
	}
}

// Slow skips a test under -short, and so in the gate's race steps, where it would take six times as long. It is for a test
// that takes over a third of a second, unless that is a random history, or no other test reaches some of its code.
func Slow(t testing.TB) {
	t.Helper()
	SkipIfShort(t, "slow")
}

// SlowCase is like [Slow] for a subtest of a large table, but leaves about one case in n to -short. The case's name decides.
func SlowCase(t testing.TB, n uint32) {
	t.Helper()
	if crc32.ChecksumIEEE([]byte(t.Name()))%n != 0 {
		Slow(t)
	}
}

// LocalTier skips a test that needs more than Go, unless KAFKA_TEST is set.
func LocalTier(t testing.TB, reason string) {
	t.Helper()
	requireRealTime(t)
	if !startsBrokers() {
		t.Skip(reason + ": run with KAFKA_TEST=local")
	}
}

// RunNoneWithoutBrokers is for the TestMain of a package whose tests nearly all need a real Kafka. Without one,
// "go test" then reports "no tests to run" instead of a bare "ok". It has no effect beside -run or -skip.
func RunNoneWithoutBrokers() {
	flag.Parse()
	hasBrokers := os.Getenv("KAFKA_TEST") != "" || os.Getenv("KAFKA_BROKERS") != ""
	hasFilter := flag.Lookup("test.run").Value.String() != "" || flag.Lookup("test.skip").Value.String() != ""
	if hasBrokers || hasFilter {
		return
	}
	fmt.Println("these tests need a real Kafka: run with KAFKA_TEST=local or full")
	// The test log does not record the variables that TestMain reads. Without a log, the result is not cached.
	if err := errors.Join(flag.Set("test.run", "^$"), flag.Set("test.testlogfile", "")); err != nil {
		panic(err)
	}
}

// Sampling reports whether the costliest tests run only a sample of their cases.
func Sampling() bool { return os.Getenv("KAFKA_TEST") != modeFull }

// SkipIfSampling skips a costly test if [Sampling] is true.
func SkipIfSampling(t testing.TB, reason string) {
	t.Helper()
	requireRealTime(t)
	if Sampling() {
		t.Skip(reason + ": run with KAFKA_TEST=full")
	}
}

// ByTier returns the value for -short, for the gate, or for KAFKA_TEST=full.
func ByTier[T any](short, gate, full T) T {
	switch {
	case testing.Short():
		return short
	case Sampling():
		return gate
	default:
		return full
	}
}

// requireRealTime rejects a skip in a synctest bubble, whose clock starts in 2000. "go test"
// would report a pass, and CI would never run the test.
func requireRealTime(t testing.TB) {
	t.Helper()
	if time.Now().UTC().Year() == 2000 {
		t.Fatal("choose the test's tier before it enters virtual time")
	}
}

// NeedsSynctests skips a test unless it is built with kgo's synctests tag. Otherwise a commit
// that waits for a join or for another commit stops virtual time.
func NeedsSynctests(t testing.TB) {
	t.Helper()
	requireRealTime(t)
	if !hasSynctests() {
		t.Skip("kgo's mutexes would stop virtual time: run with -tags synctests")
	}
}

// EnsureSynctests is for the TestMain of a package whose tests nearly all need the synctests tag. If the
// build lacks it, it builds the tests again with the tag, runs those instead, and exits. That build
// has only -tags, -race and GOFLAGS: a binary cannot see flags such as -overlay or -modfile.
func EnsureSynctests() {
	if hasSynctests() {
		return
	}
	flag.Parse()
	err := runWithSynctests()
	if exit, ran := errors.AsType[*exec.ExitError](err); ran {
		os.Exit(exit.ExitCode())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "run these tests with -tags synctests:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func runWithSynctests() error {
	if testing.CoverMode() != "" {
		return errors.New("another build would not measure their coverage")
	}
	dir, err := os.MkdirTemp("", "synctests")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	binary := filepath.Join(dir, "tagged.test.exe")
	tags, race := "-tags=synctests,"+buildSetting("-tags"), "-race="+fmt.Sprint(buildSetting("-race") == "true")
	if output, err := exec.Command("go", "test", "-c", "-o", binary, tags, race).CombinedOutput(); err != nil {
		return fmt.Errorf("%s\n%s", err.Error(), output)
	}
	tests := exec.Command(binary, os.Args[1:]...)
	tests.Stdout = os.Stdout
	tests.Stderr = os.Stderr
	return tests.Run()
}

func hasSynctests() bool {
	return slices.Contains(strings.Split(buildSetting("-tags"), ","), "synctests")
}

func buildSetting(key string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, setting := range info.Settings {
			if setting.Key == key {
				return setting.Value
			}
		}
	}
	return ""
}
