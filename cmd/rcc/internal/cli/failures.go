package cli

import (
	"fmt"
	"slices"
)

// Failures holds the error of each topic or partition that a command has left out.
type Failures []error

// Add appends an error.
func (f *Failures) Add(err error) { *f = append(*f, err) }

// Err returns nil, or the error that decides the exit code: the first corrupt batch, or
// else the first of all.
func (f *Failures) Err() error {
	if len(*f) == 0 {
		return nil
	}
	gravest := (*f)[max(0, slices.IndexFunc(*f, IsCorrupt))]
	if others := len(*f) - 1; others > 0 {
		return fmt.Errorf("%w (and %s)", gravest, Plural(int64(others), "more failure"))
	}
	return gravest
}
