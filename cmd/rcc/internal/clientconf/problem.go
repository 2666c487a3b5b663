package clientconf

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"

	"example.com/readcommitted/internal/escape"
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
type Error struct {
	Problems []Problem // the first ones
	Omitted  int       // the number of the others
}

func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.String()
	}
	if e.Omitted > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", e.Omitted))
	}
	return strings.Join(lines, "\n")
}

const (
	// maxProblems limits the problems of an [Error]. A file in the wrong format has one on every line.
	maxProblems = 20
	// maxMessageBytes limits a message that can quote a path or a reference.
	maxMessageBytes = 1000
)

// problemList keeps the first maxProblems problems in the order of [Error], and counts all.
type problemList struct {
	problems []Problem
	count    int
}

// addProblem records a problem at the location of s.
func (r *problemList) addProblem(s setting, hint, format string, args ...any) {
	text := escape.Excerpt(fmt.Sprintf(format, args...), maxMessageBytes)
	r.insert(Problem{File: s.file, Line: s.line, Key: s.key, Text: text, Hint: hint, rank: s.rank})
	r.count++
}

// addAll records the problems of another list.
func (r *problemList) addAll(other problemList) {
	for _, p := range other.problems {
		r.insert(p)
	}
	r.count += other.count
}

func (r *problemList) insert(p Problem) {
	if i := r.indexFor(p.rank, p.Line); i < maxProblems {
		r.problems = slices.Insert(r.problems[:min(len(r.problems), maxProblems-1)], i, p)
	}
}

// indexFor returns the place of a new problem. It is maxProblems if the list would not keep it.
func (r *problemList) indexFor(rank, line int) int {
	return sort.Search(len(r.problems), func(i int) bool {
		return cmp.Or(cmp.Compare(r.problems[i].rank, rank), cmp.Compare(r.problems[i].Line, line)) > 0
	})
}

func (r *problemList) err() error {
	if r.count == 0 {
		return nil
	}
	return &Error{Problems: r.problems, Omitted: r.count - len(r.problems)}
}
