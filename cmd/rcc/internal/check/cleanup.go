package check

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
)

// cleanupSchema identifies the JSON output of rcc check cleanup.
const cleanupSchema = "readcommitted.check-cleanup/1"

// defaultAge exceeds the duration of every profile except soak.
const defaultAge = 6 * time.Hour

func newCleanupCommand(a *cli.App) *cobra.Command {
	age := defaultAge
	yes := false
	cmd := &cobra.Command{
		Use:   "cleanup",
		Short: "delete resources left behind by interrupted runs",
		Long: `List the resources left behind by runs older than --older-than, then end their
open transactions and delete their topics and groups.

Only names that match the full pattern rcconf-<run ID>-<scenario>... are
considered. The run ID encodes the start time of the run.

Transactions, topics and groups are cleaned up in that order, each with its own
timeout, which -X request.timeout.ms raises. A killed run's share groups cannot
be deleted (NON_EMPTY_GROUP) until the sessions of their members expire, which
takes under a minute with Kafka's defaults.

On a terminal, cleanup prompts before deleting, unless --yes is set. Without a
terminal and without --yes, it only lists the resources.`,
		Example: `  rcc check cleanup -b kafka-1:9092
  rcc check cleanup -b kafka-1:9092 --older-than 24h --yes`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				if err := cli.RejectBareProperty(args[0]); err != nil {
					return err
				}
				return &cli.UsageError{Err: fmt.Errorf("unexpected argument %q", args[0])}
			}
			if age < 0 {
				return &cli.UsageError{Err: fmt.Errorf("--older-than %s: must not be negative", age)}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cleanup(cmd.Context(), a, age, yes) },
	}
	cmd.Flags().DurationVar(&age, "older-than", age, "clean up runs that started more than `DURATION` ago; 0s selects all runs")
	cmd.Flags().BoolVar(&yes, "yes", false, "delete without prompting")
	return cmd
}

func cleanup(ctx context.Context, a *cli.App, age time.Duration, yes bool) error {
	if err := a.LoadConfig(); err != nil {
		return err
	}
	config := conformance.Config{RunID: conformance.NewRunID()} // for client.id
	seeds, err := useSeeds(a, &config, 0)
	if err != nil {
		return err
	}
	found, err := conformance.FindLeftovers(ctx, config.Options, age)
	if err != nil {
		return clusterError(ctx, a, seeds, err)
	}
	defer found.Close()
	a.Announce("looking for leftovers of runs that started more than %s ago at %s", checkreport.ShortDuration(age), strings.Join(seeds, ","))
	for _, hint := range found.Hints {
		a.Warnf("%s", cli.OneLine(hint))
	}
	if err := printLeftovers(a, found.Found); err != nil {
		return err
	}
	reportRecentLeftovers(a, found, age)
	if len(found.Found) == 0 {
		return nil
	}
	if !yes && (!cli.IsTerminal(a.Stdin) || !cli.IsTerminal(a.Stderr)) {
		a.Infof("nothing was deleted; pass --yes to delete these resources")
		return nil
	}
	if !yes {
		if err := confirm(ctx, a, "delete these resources? [y/N] "); err != nil {
			return err
		}
	}
	return removeLeftovers(ctx, a, found)
}

// reportRecentLeftovers mentions resources that are too recent for --older-than,
// or that there are no leftovers at all.
func reportRecentLeftovers(a *cli.App, found *conformance.Leftovers, age time.Duration) {
	runs := map[string]bool{}
	last := time.Time{}
	for _, f := range found.Younger {
		runs[f.RunID()] = true
		if f.Began.After(last) {
			last = f.Began
		}
	}
	recent := fmt.Sprintf("%s of %s; if no run is in progress, clean up with: %s", cli.Plural(int64(len(found.Younger)), "resource"),
		cli.Plural(int64(len(runs)), "newer run"), cleanupCommandLine(a, time.Since(last)))
	switch none := len(found.Found) == 0; {
	case len(runs) > 0 && none:
		a.Infof("nothing older than %s; skipped %s", checkreport.ShortDuration(age), recent)
	case len(runs) > 0:
		a.Infof("not included: %s", recent)
	case none:
		a.Infof("no leftovers found")
	}
}

func printLeftovers(a *cli.App, found []conformance.Leftover) error {
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, struct {
				Schema string                 `json:"schema"`
				Found  []conformance.Leftover `json:"found"`
			}{cleanupSchema, append([]conformance.Leftover{}, found...)})
		}
		for _, f := range found {
			if _, err := fmt.Fprintf(w, "%-16s  %s  %s\n", f.Kind, f.Began.Format(time.RFC3339), f.Name); err != nil {
				return err
			}
		}
		return nil
	})
}

func removeLeftovers(ctx context.Context, a *cli.App, found *conformance.Leftovers) error {
	left := found.Remove(ctx)
	if ctx.Err() != nil {
		return cli.ErrInterrupted
	}
	a.Infof("%d of %d removed", len(found.Found)-len(left), len(found.Found))
	warnLeftovers(a, left)
	if len(left) > 0 {
		return fmt.Errorf("failed to remove %d of %d resources", len(left), len(found.Found))
	}
	return nil
}

// Limits on the output of [warnLeftovers].
const (
	maxReasonsShown = 5
	maxNamesShown   = 3 // per reason
)

// localAddress matches the client's address in a network error. Its ephemeral
// port would make otherwise equal errors differ.
var localAddress = regexp.MustCompile(`\b(read|write) tcp \S+->`)

// warnLeftovers prints the resources that could not be removed, one line per
// reason.
func warnLeftovers(a *cli.App, left []string) {
	var reasons []string
	names := map[string][]string{}
	for _, leftover := range left {
		name, reason, _ := strings.Cut(cli.OneLine(leftover), ": ")
		reason = localAddress.ReplaceAllString(reason, "$1 tcp ")
		if names[reason] == nil {
			reasons = append(reasons, reason)
		}
		names[reason] = append(names[reason], name)
	}
	for _, reason := range reasons[:min(maxReasonsShown, len(reasons))] {
		shown := names[reason][:min(maxNamesShown, len(names[reason]))]
		more := ""
		if n := len(names[reason]) - len(shown); n > 0 {
			more = " and " + cli.Plural(int64(n), "other")
		}
		a.Warnf("left behind: %s%s: %s", strings.Join(shown, ", "), more, reason)
	}
	if more := len(reasons) - maxReasonsShown; more > 0 {
		a.Warnf("more resources were left behind for %s", cli.Plural(int64(more), "other reason"))
	}
}
