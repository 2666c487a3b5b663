package clientconf

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Problem describes one configuration error. It never contains a property value,
// except a file path.
type Problem struct {
	File string // "" for an argument
	Line int    // 1-based line number of the key; 0 for the whole file
	Key  string // "" if missing or unsafe to quote
	Text string
	Hint string // suggested fix; may be empty

	rank int // position of the source: files in order, then arguments in order
}

func (p Problem) String() string {
	text := p.Text
	if p.Key != "" {
		text = p.Key + ": " + text
	}
	switch {
	case p.File == "" && p.Key == "":
		return "-X: " + text
	case p.File == "":
		return "-X " + text
	case p.Line == 0:
		return p.File + ": " + text
	}
	return fmt.Sprintf("%s:%d: %s", p.File, p.Line, text)
}

// Error holds one or more problems, ordered by file and line, then by argument.
type Error struct{ Problems []Problem }

func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

type problemList struct{ problems []Problem }

// addProblem records a problem at the location of s.
func (r *problemList) addProblem(s setting, hint, format string, args ...any) {
	r.problems = append(r.problems, Problem{
		File: s.file, Line: s.line, Key: s.key, Text: fmt.Sprintf(format, args...), Hint: hint, rank: s.rank,
	})
}

func (r *problemList) err() error {
	if len(r.problems) == 0 {
		return nil
	}
	slices.SortStableFunc(r.problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.Line, b.Line))
	})
	return &Error{Problems: r.problems}
}
