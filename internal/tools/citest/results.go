package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
)

// outcome is the last action of a test in the output of "go test -json".
type outcome string

const (
	passed  outcome = "pass"
	failed  outcome = "fail"
	skipped outcome = "skip"
)

// testID names a test or subtest.
type testID struct{ Package, Test string }

// result is one line of a results file.
type result struct {
	testID
	Outcome outcome
	Seconds float64
	Reason  string `json:",omitempty"` // of a skip
}

func readResults(files ...string) ([]result, error) {
	var results []result
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for line := range bytes.Lines(text) {
			var r result
			if err := json.Unmarshal(line, &r); err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}
			results = append(results, r)
		}
	}
	return results, nil
}

// appendResults creates the file even if there are no results.
func appendResults(name string, results []result) error {
	file, err := os.OpenFile(name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	encoder := json.NewEncoder(file)
	for _, r := range results {
		if err := encoder.Encode(r); err != nil {
			return errors.Join(err, file.Close())
		}
	}
	return file.Close()
}
