package check

import (
	"slices"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
)

// completeScenarios offers the scenario IDs and families wherever check and its
// subcommands take them.
func completeScenarios(check *cobra.Command) {
	complete := func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		words := families()
		for i, family := range words {
			words[i] = cobra.CompletionWithDesc(family, "all "+family+" scenarios")
		}
		for _, s := range conformance.Scenarios() {
			words = append(words, cobra.CompletionWithDesc(s.ID, s.Name))
		}
		if cmd.Name() == "about" {
			for _, invariant := range conformance.Invariants() {
				words = append(words, cobra.CompletionWithDesc(invariant.ID, invariant.Name))
			}
		}
		return cli.CompleteList(words)(cmd, args, typed)
	}
	for _, cmd := range append([]*cobra.Command{check}, check.Commands()...) {
		if slices.Contains([]string{"run", "plan", "list", "about"}, cmd.Name()) {
			cmd.ValidArgsFunction = complete
		}
		if cmd.Name() == "client" {
			cmd.ValidArgsFunction = completeCases
			_ = cmd.RegisterFlagCompletionFunc("serve", cli.CompleteList(caseNames())) // the flag exists
		}
		_ = cmd.RegisterFlagCompletionFunc("require", complete) // fails for commands without the flag
	}
}

// completeCases offers the cases of rcc check client, and leaves the command to the shell.
func completeCases(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	if _, rest := splitCases(args); len(rest) > 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return cli.CompleteList(caseNames())(cmd, args, typed)
}
