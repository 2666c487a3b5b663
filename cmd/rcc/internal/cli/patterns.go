package cli

import (
	"fmt"
	"math"
	"regexp"
	"slices"
)

// plainName matches a pattern whose dots are meant as dots.
var plainName = regexp.MustCompile(`^[\w.-]+$`)

// Patterns selects names. The zero value selects all.
type Patterns struct {
	Names   []string // the patterns that match one name
	regexps []*regexp.Regexp
}

// ParsePatterns parses the values of a flag, which are regular expressions for whole names.
func ParsePatterns(flag string, texts []string) (p Patterns, err error) {
	for _, text := range Unique(texts) {
		if text == "" || len(text) > math.MaxInt16 {
			return p, &UsageError{Err: fmt.Errorf("%s must have 1 to %d bytes", flag, math.MaxInt16)}
		}
		re, err := regexp.Compile(text)
		if err != nil {
			return p, &UsageError{Err: fmt.Errorf("%s: %w", flag, err), Hint: "a pattern is a regular expression, in which .* matches anything"}
		}
		name, literal := re.LiteralPrefix()
		if plainName.MatchString(text) {
			name = text
			literal = true
		}
		if literal && name != "" {
			p.Names = append(p.Names, name)
			continue
		}
		re.Longest()
		p.regexps = append(p.regexps, re)
	}
	return p, nil
}

// Empty reports whether there is no pattern.
func (p Patterns) Empty() bool { return len(p.Names)+len(p.regexps) == 0 }

// OnlyNames reports whether the selection is known without a listing.
func (p Patterns) OnlyNames() bool { return len(p.Names) > 0 && len(p.regexps) == 0 }

// Match reports whether name is selected.
func (p Patterns) Match(name string) bool {
	return p.Empty() || slices.Contains(p.Names, name) || slices.ContainsFunc(p.regexps, func(re *regexp.Regexp) bool {
		return slices.Equal(re.FindStringIndex(name), []int{0, len(name)})
	})
}
