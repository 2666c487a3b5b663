package main

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
)

// excuse permits the tests that it matches to be skipped in every step.
type excuse struct {
	packageSuffix string
	test          *regexp.Regexp
}

func (e excuse) covers(id testID) bool {
	return strings.HasSuffix(id.Package, e.packageSuffix) && e.test.MatchString(id.Test)
}

func skippedCommand(list string, files []string, out io.Writer) error {
	excuses, err := readExcuses(list)
	if err != nil {
		return err
	}
	results, err := readResults(files...)
	if err != nil {
		return err
	}
	ran := map[testID]bool{}
	reasons := map[testID][]string{}
	var order []testID
	for _, r := range results {
		if r.Outcome != skipped {
			ran[r.testID] = true
			continue
		}
		if reasons[r.testID] == nil {
			order = append(order, r.testID)
		}
		if !slices.Contains(reasons[r.testID], r.Reason) {
			reasons[r.testID] = append(reasons[r.testID], r.Reason)
		}
	}
	var listed, deferred, unlisted int
	for _, id := range order {
		switch {
		case ran[id]:
		case slices.ContainsFunc(excuses, func(e excuse) bool { return e.covers(id) }):
			listed++
		case slices.ContainsFunc(reasons[id], isLeftToFullTier):
			deferred++
		default:
			unlisted++
			printf(out, "%s %s\n\t%s\n", id.Package, id.Test, strings.Join(reasons[id], "\n\t"))
		}
	}
	printf(out, "%d tests and subtests ran; %d were skipped for a reason in %s, and %d are left to --full\n", len(ran), listed, list, deferred)
	if unlisted > 0 {
		return fmt.Errorf("%d tests were skipped in every step, and are not in %s", unlisted, list)
	}
	return nil
}

// isLeftToFullTier reports whether a skip's reason names the full tier, and this run is of a lower one.
func isLeftToFullTier(reason string) bool {
	return os.Getenv("KAFKA_TEST") != "full" && strings.HasSuffix(reason, "run with KAFKA_TEST=full")
}

// readExcuses parses lines of a package's directory, a pattern for the whole name of a test,
// and a reason. It ignores empty lines and comments.
func readExcuses(file string) ([]excuse, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var excuses []excuse
	for i, line := range strings.Split(string(text), "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) < 3 {
			return nil, fmt.Errorf("%s:%d: want a package, a test and a reason", file, i+1)
		}
		test, err := regexp.Compile("^(?:" + fields[1] + ")$")
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", file, i+1, err)
		}
		excuses = append(excuses, excuse{"/" + fields[0], test})
	}
	return excuses, nil
}
