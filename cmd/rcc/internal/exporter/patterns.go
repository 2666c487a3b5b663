package exporter

import (
	"fmt"
	"math"
	"regexp"
	"slices"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// plainName matches a pattern whose dots are meant as dots.
var plainName = regexp.MustCompile(`^[\w.-]+$`)

// patterns selects names. The zero value selects all.
type patterns struct {
	names   []string // the patterns that match one name
	regexps []*regexp.Regexp
}

func parsePatterns(flag string, texts []string) (p patterns, err error) {
	for _, text := range cli.Unique(texts) {
		if text == "" || len(text) > math.MaxInt16 {
			return p, &cli.UsageError{Err: fmt.Errorf("%s must have 1 to %d bytes", flag, math.MaxInt16)}
		}
		re, err := regexp.Compile(text)
		if err != nil {
			return p, &cli.UsageError{Err: fmt.Errorf("%s: %w", flag, err), Hint: "a pattern is a regular expression, in which .* matches anything"}
		}
		name, literal := re.LiteralPrefix()
		if plainName.MatchString(text) {
			name = text
			literal = true
		}
		if literal && name != "" {
			p.names = append(p.names, name)
			continue
		}
		re.Longest()
		p.regexps = append(p.regexps, re)
	}
	return p, nil
}

func (p patterns) empty() bool { return len(p.names)+len(p.regexps) == 0 }

// onlyNames reports whether the selection is known without a listing.
func (p patterns) onlyNames() bool { return len(p.names) > 0 && len(p.regexps) == 0 }

func (p patterns) match(name string) bool {
	return p.empty() || slices.Contains(p.names, name) || slices.ContainsFunc(p.regexps, func(re *regexp.Regexp) bool {
		return slices.Equal(re.FindStringIndex(name), []int{0, len(name)})
	})
}
