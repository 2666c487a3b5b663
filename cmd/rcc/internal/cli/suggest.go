package cli

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Choice is a [pflag.Value] that accepts one of a fixed set of strings.
type Choice struct {
	Allowed []string
	Value   string
}

func (c *Choice) String() string { return c.Value }

// Type returns the allowed values for the help text.
func (c *Choice) Type() string { return strings.Join(c.Allowed, "|") }

// Words returns the allowed values for shell completion.
func (c *Choice) Words() []string { return c.Allowed }

// Set stores the allowed value that equals s, apart from case, dashes and underscores.
func (c *Choice) Set(s string) error {
	for _, word := range c.Allowed {
		if fold(s) == fold(word) {
			c.Value = word
			return nil
		}
	}
	return &HintError{Err: errors.New("want " + strings.Join(c.Allowed, ", ")), Hint: DidYouMean(Nearest(s, c.Allowed))}
}

// FlagError converts a pflag error to a [UsageError] that suggests a similar
// flag or value.
func FlagError(cmd *cobra.Command, err error) error {
	usage := &UsageError{Err: err}
	var missing *pflag.NotExistError
	var hinted *HintError
	var value *pflag.InvalidValueError
	var required *pflag.ValueRequiredError
	var repeat *repeatError
	switch {
	case errors.As(err, &repeat):
		usage.Err = repeat
	case errors.As(err, &missing) && nestedCommand(cmd, cmd.Flags().Arg(0)) != "":
		return UnknownCommand(cmd, cmd.Flags().Arg(0))
	case errors.As(err, &hinted):
		usage.Hint = hinted.Hint
	case errors.As(err, &required) && required.GetSpecifiedName() == "e":
		usage.Hint = bareUntilHint
	case errors.As(err, &value) && value.GetFlag().Value.Type() == "bool":
		usage.Err = fmt.Errorf("invalid argument %q for --%s: want true or false", value.GetValue(), value.GetFlag().Name)
	case errors.As(err, &value) && (errors.Is(err, strconv.ErrSyntax) || errors.Is(err, strconv.ErrRange)):
		usage.Err = fmt.Errorf("invalid argument %q for --%s: want a number", value.GetValue(), value.GetFlag().Name)
	case errors.As(err, &missing) && missing.GetSpecifiedShortnames() != "":
		// Print only the letter. The rest of the argument may be a secret.
		letter := missing.GetSpecifiedName()
		usage.Err = fmt.Errorf("unknown flag: -%s", letter)
		usage.Hint = flagHint(cmd, "-"+letter)
		if other := otherCaseShorthand(letter, cmd.Flags()); other != "" && usage.Hint == "" {
			usage.Hint = DidYouMean("-" + other)
		}
	case errors.As(err, &missing):
		usage.Hint = flagHint(cmd, "--"+missing.GetSpecifiedName())
		if name := Nearest(missing.GetSpecifiedName(), flagNames(cmd.Flags())); name != "" && usage.Hint == "" {
			usage.Hint = DidYouMean("--" + name)
		}
	}
	return usage
}

// flagNames returns the long names that flags accepts, including aliases.
func flagNames(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	for _, alias := range slices.Sorted(maps.Keys(flagAliases)) {
		if flags.Lookup(alias) != nil {
			names = append(names, alias)
		}
	}
	return names
}

// otherCaseShorthand returns letter in the opposite case if that is a defined
// shorthand, and "" otherwise.
func otherCaseShorthand(letter string, flags *pflag.FlagSet) string {
	for _, other := range []string{strings.ToUpper(letter), strings.ToLower(letter)} {
		if other != letter && len(other) == 1 && flags.ShorthandLookup(other) != nil {
			return other
		}
	}
	return ""
}

// RejectBareProperty returns a usage error if an argument looks like KEY=VALUE
// without -X. The error omits the argument, which may be a secret.
func RejectBareProperty(word string) error {
	if !strings.Contains(word, "=") {
		return nil
	}
	return &UsageError{Err: fmt.Errorf("client property given without -X"), Hint: "put -X before each KEY=VALUE"}
}

// NewGroupCommand returns a command that only holds subcommands.
func NewGroupCommand(name, short, long string) *cobra.Command {
	return &cobra.Command{Use: name, Short: short, Long: long, Args: cobra.ArbitraryArgs, RunE: func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return UnknownCommand(cmd, args[0])
		}
		return cmd.Help()
	}}
}

// UnknownCommand returns a usage error that lists root's subcommands and any
// helpTopics, and suggests the one closest to word.
func UnknownCommand(root *cobra.Command, word string, helpTopics ...string) error {
	if err := RejectBareProperty(word); err != nil {
		return err
	}
	var names []string
	for _, c := range root.Commands() {
		if !c.Hidden {
			names = append(names, c.Name())
		}
	}
	names = append(names, helpTopics...)
	return &UsageError{
		Err:  fmt.Errorf("unknown command %q, want one of %s", word, strings.Join(names, ", ")),
		Hint: DidYouMean(cmp.Or(nestedCommand(root, word), Nearest(word, names))),
	}
}

// DidYouMean returns a hint that suggests word, or "" if word is empty.
func DidYouMean(word string) string {
	if word == "" {
		return ""
	}
	return "did you mean " + word + "?"
}

// Nearest returns the word closest to s, or "" if none is close. The edit
// distance may be at most max(2, len(s)/3) and must be less than the word's
// length. If no word qualifies, Nearest returns the first one that starts with s.
func Nearest(s string, words []string) string {
	best := ""
	distance := max(2, len(s)/3) + 1
	lower := strings.ToLower(s)
	for _, word := range words {
		limit := min(distance, len(word))
		if d := editDistance(lower, word, limit); d < limit {
			best = word
			distance = d
		}
	}
	if best == "" && len(s) >= 2 {
		for _, word := range words {
			if strings.HasPrefix(word, lower) {
				return word
			}
		}
	}
	return best
}

// editDistance returns the number of insertions, deletions, substitutions and
// adjacent transpositions that turn a into b. It returns limit as soon as the result cannot be lower.
func editDistance(a, b string, limit int) int {
	if max(len(a)-len(b), len(b)-len(a)) >= limit {
		return limit
	}
	before := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	next := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		next[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			next[j] = min(row[j]+1, next[j-1]+1, row[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				next[j] = min(next[j], before[j-2]+1)
			}
		}
		if slices.Min(next) >= limit {
			return limit
		}
		spare := before
		before = row
		row = next
		next = spare
	}
	return row[len(b)]
}
