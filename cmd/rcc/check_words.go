package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"

	"example.com/readcommitted/conformance"
)

// confirmRun shows the plan and asks.
func (a *App) confirmRun(ctx context.Context, plan *Plan) error {
	if !IsTerminal(a.Stdin) || !IsTerminal(a.Stderr) {
		return &UsageError{Err: fmt.Errorf("a run makes topics on the cluster, and nobody confirmed it"), Hint: "look at the plan (rcc check -b HOST:PORT), then give --yes"}
	}
	_, _ = io.WriteString(a.Stderr, plan.text())
	return a.confirm(ctx, "\nrun it now? [y/N] ")
}

// confirm wants a yes from the terminal.
func (a *App) confirm(ctx context.Context, prompt string) error {
	_, _ = io.WriteString(a.Stderr, prompt)
	reply := make(chan string, 1)
	go func() { // it may outlive the command by waiting for a line
		line, _ := bufio.NewReader(a.Stdin).ReadString('\n')
		reply <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return ErrInterrupted
	case word := <-reply:
		if word == "y" || word == "yes" {
			return nil
		}
		a.Warnf("nothing was done")
		return &ExitCodeError{ExitOK} // that was the answer, and no error
	}
}

// runCommandLine is a command line that repeats a run, for people to copy. Values
// of -X may be secret, and are left out.
func (a *App) runCommandLine(f *planFlags, ids string, local bool, more ...string) string {
	args := []string{"rcc", "check", "run"}
	if ids != "" {
		args = append(args, ids)
	}
	if f.profile.Value != string(conformance.Standard) {
		args = append(args, "--profile", f.profile.Value) // also with IDs: some scenarios do more in larger profiles
	}
	if !local { // which takes no properties
		args = a.appendTargetArgs(args)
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
	if f.allowAdmin != local { // --local allows it
		args = append(args, map[bool]string{true: "--allow-admin", false: "--allow-admin=false"}[f.allowAdmin])
	}
	if f.hook != "" {
		args = append(args, "--hook", shellQuote(f.hook))
	}
	return strings.Join(append(args, more...), " ")
}

// appendTargetArgs adds what names the cluster to the words of a command line.
func (a *App) appendTargetArgs(args []string) []string {
	if at := a.seedsToShow(); at != "" {
		args = append(args, "-b", at)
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

// seedsToShow are the addresses that a command line needs, "" if a file of
// properties has them.
func (a *App) seedsToShow() string {
	if len(a.Brokers) == 0 && len(a.Config.Brokers) > 0 {
		return ""
	}
	seeds, err := a.Seeds()
	if err != nil {
		return "HOST:PORT"
	}
	return strings.Join(seeds, ",")
}

// shellQuote quotes a word for a shell where that is needed.
func shellQuote(s string) string {
	plain := func(r rune) bool {
		return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_./=:,@%+", r)
	}
	if s != "" && strings.IndexFunc(s, func(r rune) bool { return !plain(r) }) < 0 {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
