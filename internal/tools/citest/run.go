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
}

func runCommand(args []string, out io.Writer) error {
	flags := flag.NewFlagSet("run", flag.ContinueOnError)
	selectionFile := flags.String("selection", "", "run only the tests that select wrote to `FILE`")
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
	if *selectionFile != "" {
		if commands, err = command.restrict(*selectionFile); err != nil {
			return err
		}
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
	if slices.Contains(command.flags, "-short") && !slices.Contains(command.flags, "-race") {
		printSlow(all, out)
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

// restrict returns the commands that run the selected tests among those of c: one for all
// whole packages, and one for each other package.
func (c goTest) restrict(selectionFile string) ([]goTest, error) {
	selected, err := readSelection(selectionFile)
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
			commands = append(commands, goTest{flags: c.flags, run: "^(" + strings.Join(names, "|") + ")$", packages: []string{importPath}})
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
	return slices.DeleteFunc(slices.Clone(names), func(test string) bool {
		return !run.MatchString(test) || c.skip != "" && skip.MatchString(test)
	}), nil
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
	return results, nil
}
