package main

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

func newTestCommandLine() *cobra.Command { return newCommandLine(cli.NewApp(nil, nil, nil)) }

// allCommands returns cmd and its descendants.
func allCommands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		all = append(all, allCommands(sub)...)
	}
	return all
}

// commandWords returns the arguments that select cmd.
func commandWords(cmd *cobra.Command) []string { return strings.Fields(cmd.CommandPath())[1:] }

// twoValues returns two different valid values of a flag.
func twoValues(f *pflag.Flag) (string, string) {
	if choices := strings.Split(f.Value.Type(), "|"); len(choices) > 1 && choices[0] != "N" {
		return choices[0], choices[1]
	}
	switch f.Value.Type() {
	case "bool":
		return "true", "false"
	case "duration":
		return "17s", "23s"
	}
	return "17", "23"
}

func TestNoRepeatedFlagLosesAValue(t *testing.T) {
	cli.EachFlag(newTestCommandLine(), func(cmd *cobra.Command, f *pflag.Flag) {
		label := cmd.CommandPath() + " --" + f.Name
		first, second := twoValues(f)
		require.NoError(t, cmd.ParseFlags([]string{"--" + f.Name + "=" + first, "--" + f.Name + "=" + first}), label)
		if err := cmd.ParseFlags([]string{"--" + f.Name + "=" + second}); err != nil {
			require.ErrorContains(t, cli.FlagError(cmd, err), "--"+f.Name+" takes one value", label)
			return
		}
		require.Contains(t, f.Value.String(), first, label)
		require.Contains(t, f.Value.String(), second, label)
	})
}

func TestRepeatsUnderOtherNames(t *testing.T) {
	const accepted = "no broker address"
	t.Setenv("RCC_BROKERS", "")
	for args, want := range map[string]string{
		"consume t -n 1 --max-messages 2":                        `--count takes one value, but is given as "1" and as "2"`,
		"consume t -n 10 --num 010":                              accepted,
		"consume t -g a -g b":                                    "--group takes one value",
		"consume t -o start --offset earliest":                   accepted,
		"consume t -o @-1h -o @-1h":                              accepted,
		"consume t -o e@1769846400000 -o s@1769846300000":        accepted,
		"consume t -o e@1769846400000 -e hw":                     "--until takes one value",
		"consume t -J --output json -qq":                         accepted,
		"consume t -J --output text":                             "-J contradicts --output text",
		"consume t -q -X client.id=a --property client.id=b":     "warning: -X client.id is given twice",
		"txn terminate --transactionalId a --transactional-id b": "--transactional-id takes one value",
		"check plan --topic-config a=1 --topic-config a=2":       "contradicts",
	} {
		var stderr bytes.Buffer
		require.Equal(t, cli.ExitUsage, run(t.Context(), strings.Fields(args), nil, &stderr, &stderr), args)
		require.Contains(t, stderr.String(), want, args)
	}
}

func TestHelpFits80Columns(t *testing.T) {
	var wide []string
	for _, cmd := range allCommands(newTestCommandLine()) {
		help := string(requireExit(t, cli.ExitOK, append(commandWords(cmd), "--help")...))
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { require.Contains(t, help, "--"+f.Name) })
		wide = append(wide, slices.DeleteFunc(strings.Split(strings.ReplaceAll(help, "\t", "        "), "\n"), func(line string) bool {
			return utf8.RuneCountInString(line) <= 80
		})...)
	}
	require.Empty(t, strings.Join(wide, "\n"))
}

func TestHelpStartsWithPurposeExamplesAndCommands(t *testing.T) {
	const screenLines = 24
	for _, cmd := range allCommands(newTestCommandLine()) {
		t.Run(cmd.CommandPath(), func(t *testing.T) {
			lines := strings.Split(string(requireExit(t, cli.ExitOK, append(commandWords(cmd), "--help")...)), "\n")
			screen := strings.Join(lines[:min(len(lines), screenLines)], "\n")
			require.Regexp(t, `^(\S.*\n)+\nUsage:`, screen, "one paragraph states the purpose")
			require.Contains(t, cmd.Example, cmd.CommandPath())
			require.Contains(t, screen, cmd.Example)
			for _, sub := range cmd.Commands() {
				require.Contains(t, screen, "\n  "+sub.Name()+" ")
			}
		})
	}
}

func TestHelpHasFlagsAfterExamplesAndTheRestUnderHeadings(t *testing.T) {
	const maxSectionLines = 36
	heading := regexp.MustCompile(`(?m)^(\S.*):\n`)
	for _, cmd := range allCommands(newTestCommandLine()) {
		t.Run(cmd.CommandPath(), func(t *testing.T) {
			help := string(requireExit(t, cli.ExitOK, append(commandWords(cmd), "--help")...))
			_, help, _ = strings.Cut(help, "\nExamples:\n")
			help, _, _ = strings.Cut(help, "\nUse \"rcc ")

			headings := slices.DeleteFunc(captures(heading, help), func(h string) bool { return h == "Available Commands" })
			require.Equal(t, "Flags", headings[0])
			sections := heading.Split(help, -1)
			require.Equal(t, cmd.Example, strings.TrimRight(sections[0], "\n"))
			for _, section := range sections {
				require.NotRegexp(t, `(?m)^\S`, section, "only a heading is not indented")
				require.LessOrEqual(t, strings.Count(section, "\n"), maxSectionLines, section)
			}
		})
	}
}

// Text that several commands need belongs in a help topic.
func TestHelpStatesEachParagraphOnce(t *testing.T) {
	const maxSharedWords = 20
	texts := map[string]string{}
	for _, topic := range helpTopics {
		texts["rcc help "+topic.name] = topic.text
	}
	for _, cmd := range allCommands(newTestCommandLine()) {
		// Cobra writes the help of completion, and that of help repeats the list of topics.
		if words := commandWords(cmd); len(words) == 0 || words[0] != "completion" && words[0] != "help" {
			texts[cmd.CommandPath()] = cmd.Long
		}
	}

	owners := map[string]string{}
	for name, text := range texts {
		words := strings.Fields(text)
		for i := range len(words) - maxSharedWords {
			passage := strings.Join(words[i:i+maxSharedWords+1], " ")
			if owner, seen := owners[passage]; seen && owner != name {
				t.Errorf("%s and %s both say: %s", owner, name, passage)
				break
			}
			owners[passage] = name
		}
		for _, topic := range captures(regexp.MustCompile(`"rcc help ([a-z-]+)"`), strings.Join(words, " ")) {
			require.Contains(t, texts, "rcc help "+topic, name)
		}
	}
}

func TestHelpTopics(t *testing.T) {
	root := string(requireExit(t, cli.ExitOK, "--help"))
	for _, topic := range helpTopics {
		require.Contains(t, root, "rcc help "+topic.name)
		require.Equal(t, topic.text+"\n", string(requireExit(t, cli.ExitOK, "help", topic.name)))
		require.NotRegexp(t, `.{81}`, topic.text)
		requireExit(t, cli.ExitUsage, topic.name)

		var stderr bytes.Buffer
		require.Equal(t, cli.ExitUsage, run(t.Context(), []string{"help", topic.name + "x"}, nil, &stderr, &stderr))
		require.Contains(t, stderr.String(), cli.DidYouMean(topic.name))
	}
}
