package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const (
	helpWidth = 80
	// maxFlagWidth limits the column of flag names. A longer name gets its own line.
	maxFlagWidth = 30
)

// Paragraphs for the help of commands that send FindCoordinator. A broker creates the
// coordinator's topic on the first such request.
const (
	CreatesOffsetsTopicHelp = `

# Side effect
On a cluster that has never had a consumer group, -g makes Kafka create
__consumer_offsets.`
	CreatesTransactionTopicHelp = `

# Side effect
On a cluster that has never had a transaction, looking up an ID makes Kafka
create __transaction_state.`
)

// WriteHelp is a cobra help function whose output fits 80 columns. It wraps prose and
// flags; indented lines and examples must fit as they are.
//
// The first paragraph of cmd.Long must state the purpose. The other paragraphs come last, so
// that they do not push the examples and the flags down. Among those paragraphs, a line
// "# Title" begins a section. The title of any text before the first such line is "Details".
func WriteHelp(cmd *cobra.Command, _ []string) {
	purpose, details, _ := strings.Cut(strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short)), "\n\n")
	sections := []string{reflow(purpose, "")}
	add := func(title, body string) {
		if body != "" {
			sections = append(sections, title+":\n"+strings.TrimRight(body, "\n"))
		}
	}
	usage := "  " + cmd.UseLine()
	var commands []helpRow
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() || sub.Name() == "help" {
			commands = append(commands, helpRow{sub.Name(), sub.Short})
		}
	}
	if len(commands) > 0 {
		usage = "  " + cmd.CommandPath() + " [command] [flags]"
	}
	add("Usage", usage)
	if len(cmd.Aliases) > 0 {
		add("Aliases", "  "+cmd.NameAndAliases())
	}
	add("Examples", cmd.Example)
	add("Available Commands", helpTable(commands))
	add("Flags", helpTable(flagRows(cmd.LocalFlags())))
	add("Global Flags", helpTable(flagRows(cmd.InheritedFlags())))
	for section := range strings.SplitSeq("Details\n"+details, "\n# ") {
		title, body, _ := strings.Cut(section, "\n")
		add(title, reflow(body, "  "))
	}
	if len(commands) > 0 {
		sections = append(sections, fmt.Sprintf("Use %q for more information about a command.", cmd.CommandPath()+" [command] --help"))
	}
	_, _ = fmt.Fprintln(cmd.OutOrStdout(), strings.Join(sections, "\n\n")) // cobra's help functions return no error
}

type helpRow struct{ name, text string }

func flagRows(flags *pflag.FlagSet) (rows []helpRow) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		placeholder, text := pflag.UnquoteUsage(f)
		short := "    "
		if f.Shorthand != "" {
			short = "-" + f.Shorthand + ", "
		}
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			text += " (default " + f.DefValue + ")"
		}
		rows = append(rows, helpRow{strings.TrimRight(short+"--"+f.Name+" "+placeholder, " "), text})
	})
	return rows
}

func helpTable(rows []helpRow) string {
	width := 0
	for _, row := range rows {
		width = max(width, min(len(row.name), maxFlagWidth))
	}
	var b strings.Builder
	for _, row := range rows {
		name := row.name
		if len(name) > width {
			b.WriteString("  " + name + "\n")
			name = ""
		}
		for _, line := range Wrap(strings.Fields(row.text), " ", helpWidth-width-4) {
			fmt.Fprintf(&b, "  %-*s  %s\n", width, name, line)
			name = ""
		}
	}
	return b.String()
}

// reflow wraps and indents each run of unindented lines. It leaves the other lines as they are.
func reflow(text, indent string) string {
	var lines, words []string
	for line := range strings.SplitSeq(text+"\n", "\n") {
		if line != "" && line[0] != ' ' && line[0] != '\t' {
			words = append(words, strings.Fields(line)...)
			continue
		}
		for _, wrapped := range Wrap(words, " ", helpWidth-len(indent)) {
			lines = append(lines, indent+wrapped)
		}
		lines = append(lines, line)
		words = nil
	}
	return strings.Join(lines[:len(lines)-1], "\n")
}
