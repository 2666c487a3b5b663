package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// RejectRepeats makes it an error to give two different values to a single-valued
// flag of root or a subcommand. pflag would keep only the last one.
func RejectRepeats(root *cobra.Command) {
	EachFlag(root, func(_ *cobra.Command, f *pflag.Flag) {
		switch f.Value.(type) {
		case *PartitionsFlag: // accumulates
		case *BoundFlag: // checks itself, because -o can set either bound
		default:
			if kind := f.Value.Type(); !strings.HasSuffix(kind, "Slice") && !strings.HasSuffix(kind, "Array") {
				f.Value = &singleValue{Value: f.Value, name: f.Name}
			}
		}
	})
}

// singleValue is a flag value that may be set again only to an equal value.
type singleValue struct {
	pflag.Value
	name  string
	given *string // as typed
}

func (v *singleValue) Set(s string) error {
	before := v.String()
	if err := v.Value.Set(s); err != nil {
		return err
	}
	if v.given != nil && v.String() != before {
		return &repeatError{flag: v.name, first: *v.given, second: s}
	}
	v.given = &s
	return nil
}

// repeatError is a single-valued flag with two different values.
type repeatError struct{ flag, first, second string }

func (e *repeatError) Error() string {
	return fmt.Sprintf("--%s takes one value, but is given as %.100q and as %.100q", e.flag, e.first, e.second)
}
