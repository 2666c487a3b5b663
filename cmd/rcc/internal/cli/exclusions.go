package cli

import (
	"fmt"
	"slices"

	"github.com/spf13/pflag"
)

// Exclusion is a flag whose patterns remove names from a selection. The zero value removes none.
type Exclusion struct {
	flag     string
	texts    []string
	patterns Patterns // set by Parse
}

// Register adds the flag --exclude-KIND to a flag set.
func (x *Exclusion) Register(flags *pflag.FlagSet, kind string) {
	x.flag = "exclude-" + kind
	flags.StringArrayVar(&x.texts, x.flag, nil, "omit the "+kind+"s whose whole name matches the regular expression `PATTERN`; may be repeated")
}

// Parse parses the flag's values. It is a usage error if they exclude a name that the
// command line selects, because a limit or an alert for that name could never fail.
func (x *Exclusion) Parse(selected []string) (err error) {
	x.patterns, err = ParsePatterns("--"+x.flag, x.texts)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(selected, x.excludes); i >= 0 {
		return &UsageError{Err: fmt.Errorf("--%s excludes %.300q, which is selected by name", x.flag, selected[i])}
	}
	return nil
}

// Keeps reports whether no pattern matches name.
func (x *Exclusion) Keeps(name string) bool { return !x.excludes(name) }

func (x *Exclusion) excludes(name string) bool { return !x.patterns.Empty() && x.patterns.Match(name) }
