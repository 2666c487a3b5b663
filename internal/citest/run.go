package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"example.com/readcommitted/internal/localkafka"
)

// goTest is a "go test" command.
type goTest struct {
	flags    []string // without -run and -skip
	run      string   // matches top-level tests
	skip     string   // matches top-level tests
	packages []string // patterns
	required []testID // must be reported, because a subtest whose name changes would vanish
}

func runCommand(args []string, out io.Writer) error {
	flags := flag.NewFlagSet("run", flag.ContinueOnError)
	selectionFile := flags.String("selection", "", "run only the tests that select wrote to `FILE`")
	earlierFile := flags.String("skipped-in", "", "run only the tests that the results in `FILE` skipped")
	resultsFile := flags.String("results", "", "append the results to `FILE`")
	sharesBroker := flags.Bool("broker", false, "start one broker for the tests of all packages")
	if err := flags.Parse(args); err != nil {
		return err
	}
	command, err := parseGoTest(flags.Args())
	if err != nil {
		return err
	}
	commands := []goTest{command}
	switch {
	case *earlierFile != "": // the earlier run applied the selection
		commands, err = command.restrict(skippedSelection(*earlierFile))
	case *selectionFile != "":
		commands, err = command.restrict(readSelection(*selectionFile))
	}
	if err != nil {
		return err
	}
	if len(commands) == 0 {
		printf(out, "no test is selected\n")
	}
	var env []string
	if *sharesBroker && len(commands) > 0 {
		broker, err := localkafka.Start(context.Background(), localkafka.Config{Version: os.Getenv("KAFKA_VERSION"), CacheClasses: true})
		if err != nil {
			return err
		}
		defer func() { _ = broker.Close() }() // its watchdog cleans up in any case
		env = []string{localkafka.SharedVariable + "=" + broker.Handle()}
	}
	var all []result
	var errs []error
	for _, c := range commands {
		results, err := c.execute(env, out)
		all = append(all, results...)
		errs = append(errs, err)
	}
	return errors.Join(append(errs, appendResults(*resultsFile, all))...)
}

func parseGoTest(args []string) (c goTest, err error) {
	if len(args) < 3 || args[0] != "go" || args[1] != "test" {
		return c, errors.New("run needs a go test command with packages")
	}
	for _, arg := range args[2:] {
		switch name, value, _ := strings.Cut(arg, "="); {
		case name == "-run":
			c.run = value
		case name == "-skip":
			c.skip = value
		case strings.HasPrefix(arg, "-"):
			c.flags = append(c.flags, arg)
		default:
			c.packages = append(c.packages, arg)
		}
	}
	return c, nil
}

func readSelection(file string) (selected selection, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return selected, json.Unmarshal(text, &selected)
}

func skippedSelection(file string) (selection, error) {
	results, err := readResults(file)
	selected := selection{}
	for _, r := range results {
		if r.Outcome == skipped {
			selected.add(r.Package, testSet{Names: []string{r.Test}})
		}
	}
	return selected, err
}

// restrict returns the commands that run the selected tests among those of c: one for all
// whole packages, and one for each other package.
func (c goTest) restrict(selected selection, err error) ([]goTest, error) {
	if err != nil {
		return nil, err
	}
	listed, err := output("go", append([]string{"list"}, c.packages...)...)
	if err != nil {
		return nil, err
	}
	var commands []goTest
	whole := goTest{flags: c.flags, run: c.run, skip: c.skip}
	for _, importPath := range strings.Fields(string(listed)) {
		if selected[importPath].All {
			whole.packages = append(whole.packages, importPath)
			continue
		}
		names, err := c.matching(selected[importPath].Names)
		if err != nil {
			return nil, err
		}
		if len(names) > 0 {
			commands = append(commands, c.only(importPath, names))
		}
	}
	if len(whole.packages) > 0 {
		commands = append(commands, whole)
	}
	return commands, nil
}

// matching returns the names that pass -run and -skip.
func (c goTest) matching(names []string) ([]string, error) {
	run, runErr := regexp.Compile(c.run)
	skip, skipErr := regexp.Compile(c.skip)
	if err := errors.Join(runErr, skipErr); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		test, _, _ := strings.Cut(name, "/")
		return !run.MatchString(test) || c.skip != "" && skip.MatchString(test)
	}), nil
}

// only returns a command for the named tests and subtests of a package.
func (c goTest) only(importPath string, names []string) goTest {
	narrowed := goTest{flags: c.flags, packages: []string{importPath}}
	var patterns []string
	for _, name := range names {
		patterns = append(patterns, "^"+strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^")+"$")
		if strings.Contains(name, "/") {
			narrowed.required = append(narrowed.required, testID{importPath, name})
		}
	}
	narrowed.run = strings.Join(patterns, "|")
	return narrowed
}

func (c goTest) execute(env []string, out io.Writer) ([]result, error) {
	args := []string{"test", "-json"}
	if c.run != "" {
		args = append(args, "-run="+c.run)
	}
	if c.skip != "" {
		args = append(args, "-skip="+c.skip)
	}
	// The packages come first, because an unknown flag ends their list.
	cmd := exec.Command("go", slices.Concat(args, c.packages, c.flags)...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	results, readErr := readEvents(events, out)
	if err := errors.Join(readErr, cmd.Wait()); err != nil {
		return results, fmt.Errorf("go test: %w", err)
	}
	var errs []error
	for _, id := range c.required {
		if !slices.ContainsFunc(results, func(r result) bool { return r.testID == id }) {
			errs = append(errs, fmt.Errorf("%s %s did not start; its name must be the same in every run", id.Package, id.Test))
		}
	}
	return results, errors.Join(errs...)
}
