package check

import (
	"fmt"
	"strings"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
)

// runCommandLine returns a command line that the user can copy to repeat a run.
// It omits the values of -X, which may be secrets.
func runCommandLine(a *cli.App, f *planFlags, ids string, local bool, extra ...string) string {
	args := []string{"rcc", "check", "run"}
	if ids != "" {
		args = append(args, ids)
	}
	if f.profile.Value != string(conformance.Standard) {
		args = append(args, "--profile", f.profile.Value) // needed even with IDs: some scenarios do more in larger profiles
	}
	if !local { // --local excludes -b, -F and -X
		args = appendTargetArgs(a, args)
	}
	if f.slow != 1 {
		args = append(args, "--slow", fmt.Sprintf("%g", f.slow))
	}
	for _, c := range f.topicConfig {
		args = append(args, "--topic-config", shellQuote(c))
	}
	if f.rate > 0 {
		args = append(args, "--rate", fmt.Sprintf("%g", f.rate))
	}
	if f.reuseTopics {
		args = append(args, "--reuse-topics")
	}
	if f.allowAdmin != local { // --local implies --allow-admin
		args = append(args, map[bool]string{true: "--allow-admin", false: "--allow-admin=false"}[f.allowAdmin])
	}
	if f.hook != "" {
		args = append(args, "--hook", shellQuote(f.hook))
	}
	return strings.Join(append(args, extra...), " ")
}

// appendTargetArgs appends the -b, -F and -X flags, with the -X values redacted.
func appendTargetArgs(a *cli.App, args []string) []string {
	if seeds := seedsToShow(a); seeds != "" {
		args = append(args, "-b", seeds)
	}
	for _, file := range a.PropertyFiles {
		args = append(args, "-F", shellQuote(file))
	}
	for _, property := range a.Properties {
		key, _, _ := strings.Cut(property, "=")
		args = append(args, "-X", shellQuote(key)+"=...")
	}
	return args
}

// seedsToShow returns the value for -b, or "" if the client properties supply
// the addresses.
func seedsToShow(a *cli.App) string {
	if len(a.Brokers) == 0 && len(a.Config.Brokers) > 0 {
		return ""
	}
	seeds, err := a.Seeds()
	if err != nil {
		return "HOST:PORT"
	}
	return strings.Join(seeds, ",")
}

// shellQuote quotes s for a POSIX shell if necessary.
func shellQuote(s string) string {
	plain := func(r rune) bool {
		return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_./=:,@%+", r)
	}
	if s != "" && strings.IndexFunc(s, func(r rune) bool { return !plain(r) }) < 0 {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// wholeRunArgs returns the flags that matter when repeating a whole run, but not
// when reproducing one finding.
func (f *planFlags) wholeRunArgs() []string {
	var args []string
	for _, id := range f.require {
		args = append(args, "--require", id)
	}
	if f.parallel != conformance.DefaultParallel {
		args = append(args, "--parallel", fmt.Sprint(f.parallel))
	}
	if f.maxTime > 0 {
		args = append(args, "--max-time", checkreport.ShortDuration(f.maxTime))
	}
	return args
}

// cleanupCommandLine returns a command line that cleans up after a run of the
// given age.
func cleanupCommandLine(a *cli.App, age time.Duration) string {
	olderThan := "0s"
	if age > time.Minute {
		olderThan = "1m"
	}
	return strings.Join(append(appendTargetArgs(a, []string{"rcc", "check", "cleanup"}), "--older-than", olderThan), " ")
}
