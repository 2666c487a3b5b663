// Command citest selects and runs the tests of .ci/run.
//
//	citest select REV FILE
//	citest remaining SELECTION FILE RESULTS...
//	citest run [-selection FILE] [-broker] -results FILE go test [-flag=value ...] PACKAGE...
//	citest skipped LIST FILE...
//
// select writes the tests that the changes since a revision can affect, and prints the others.
//
// remaining takes the results of the short tier, and writes the tests that can do more in a higher one. SELECTION
// is a file that select wrote, or empty for all tests.
//
// run runs a "go test" command, and appends the outcome of each test to the results. It prints
// the output of failed tests only. With -selection, it runs only the tests that select wrote.
// Under -short, it lists the tests that take over a second, except with the race detector.
// With -broker, the tests that only use a default broker share one; see package kafkatest.
//
// skipped fails if the results have a test that never ran, unless LIST gives a reason, or the
// test needs KAFKA_TEST=full and that is not set.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
)

func main() {
	if err := execute(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "citest:", err)
		os.Exit(1)
	}
}

func execute(args []string, out io.Writer) error {
	switch {
	case len(args) == 3 && args[0] == "select":
		return selectCommand(args[1], args[2], out)
	case len(args) > 3 && args[0] == "remaining":
		return remainingCommand(args[1], args[2], args[3:], out)
	case len(args) > 1 && args[0] == "run":
		return runCommand(args[1:], out)
	case len(args) > 2 && args[0] == "skipped":
		return skippedCommand(args[1], args[2:], out)
	}
	return errors.New("invalid arguments; see go doc ./internal/tools/citest")
}

// printf ignores write errors, because the exit code carries the verdict.
func printf(out io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintf(out, format, args...)
}
