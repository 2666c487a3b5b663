package main

import (
	"io"
	"slices"
	"strings"
)

// tierFunctions give a test more cases, or stricter checks, outside the short tier. The others skip it there.
var tierFunctions = []string{"Short", "ByTier", "Sampling", "Series", "NewCoverage", "rapid"}

// remainingCommand writes the tests that the short tier has not run in full. baseFile is a selection, or empty for all tests.
func remainingCommand(baseFile, file string, resultFiles []string, out io.Writer) error {
	repo, err := loadRepository()
	if err != nil {
		return err
	}
	results, err := readResults(resultFiles...)
	if err != nil {
		return err
	}
	remaining := repo.everything()
	if baseFile != "" {
		if remaining, err = readSelection(baseFile); err != nil {
			return err
		}
	}

	isComplete := completeTests(results)
	omitted := 0
	for importPath, complete := range isComplete {
		source := &repo[importPath].source
		dependent := selection{}
		for _, function := range tierFunctions {
			dependent.add(importPath, source.testsUsing(function))
		}
		if dependent[importPath].All {
			continue
		}
		candidates := remaining[importPath].Names
		if remaining[importPath].All {
			candidates = source.tests // with those of other build tags, which the short tier has not seen
		}
		names := slices.DeleteFunc(slices.Clone(candidates), func(name string) bool {
			return complete[name] && !slices.Contains(dependent[importPath].Names, name)
		})
		omitted += len(candidates) - len(names)
		remaining[importPath] = testSet{Names: names}
	}
	printf(out, "%d tests are the same in every tier, and do not run again\n", omitted)
	return remaining.write(file)
}

// completeTests reports, by import path and top-level test, whether that test has passed with all of its subtests.
func completeTests(results []result) map[string]map[string]bool {
	isComplete := map[string]map[string]bool{}
	for _, r := range results {
		if isComplete[r.Package] == nil {
			isComplete[r.Package] = map[string]bool{}
		}
		test, _, _ := strings.Cut(r.Test, "/")
		soFar, seen := isComplete[r.Package][test]
		isComplete[r.Package][test] = r.Outcome == passed && (soFar || !seen)
	}
	return isComplete
}
