package cli

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var separators = strings.NewReplacer("-", "", "_", "", " ", "")

// fold removes the differences between READ_COMMITTED, read-committed and
// ReadCommitted. A leading dash stays, because it marks a flag.
func fold(s string) string {
	if strings.HasPrefix(s, "-") {
		return s
	}
	return separators.Replace(strings.ToLower(s))
}

// EachFlag calls f for the flags that cmd and its descendants define.
func EachFlag(cmd *cobra.Command, f func(*cobra.Command, *pflag.Flag)) {
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) { f(cmd, flag) })
	for _, sub := range cmd.Commands() {
		EachFlag(sub, f)
	}
}

// respelled is a flag value that rewrites its text before pflag parses it.
type respelled struct {
	pflag.Value
	respell func(string) (string, error)
}

func (r respelled) Set(s string) error {
	s, err := r.respell(strings.TrimSpace(s))
	if err != nil {
		return err
	}
	return r.Value.Set(s)
}

// AcceptUsualSpellings extends pflag's number, duration and list flags in root and
// all its subcommands.
func AcceptUsualSpellings(root *cobra.Command) {
	EachFlag(root, func(_ *cobra.Command, f *pflag.Flag) {
		var respell func(string) (string, error)
		switch f.Value.Type() {
		case "int", "int32", "int64", "uint", "uint32", "uint64":
			respell = respellInteger
		case "float64":
			respell = respellFloat
			if strings.Contains(f.Usage, "`MB/s`") {
				respell = respellRate
			}
		case "duration":
			respell = respellDuration
		case "stringSlice", "int64Slice":
			respell = respellList
		default:
			return
		}
		f.Value = respelled{f.Value, respell}
	})
}

var (
	leadingZeros = regexp.MustCompile(`^([-+]?)0+(\d)`)
	paddedComma  = regexp.MustCompile(`\s*,\s*`)
	rateWithUnit = regexp.MustCompile(`^([\d.]+) ?([kKMG])(i?)B?(?:/s)?$`)
)

// respellInteger keeps pflag from reading a zero-padded number, such as the offset
// in a segment's file name, as octal.
func respellInteger(s string) (string, error) { return leadingZeros.ReplaceAllString(s, "$1$2"), nil }

func respellList(s string) (string, error) { return paddedComma.ReplaceAllString(s, ","), nil }

func respellDuration(s string) (string, error) {
	d, err := parseDuration(s)
	return d.String(), err
}

// respellFloat rejects NaN and infinity, which pass range checks and then overflow.
func respellFloat(s string) (string, error) {
	if n, err := strconv.ParseFloat(s, 64); err == nil && (math.IsNaN(n) || math.IsInf(n, 0)) {
		return "", strconv.ErrSyntax
	}
	return s, nil
}

// respellRate converts a rate with a unit to MB/s.
func respellRate(s string) (string, error) {
	number, bytes := s, 1e6
	if m := rateWithUnit.FindStringSubmatch(s); m != nil {
		base := 1000.0
		if m[3] == "i" {
			base = 1024
		}
		number = m[1]
		bytes = math.Pow(base, float64(1+strings.Index("KMG", strings.ToUpper(m[2]))))
	}
	n, err := strconv.ParseFloat(number, 64)
	if err != nil || math.IsNaN(n) {
		return "", errors.New("want a number of MB/s, or a rate such as 500kB/s or 20MiB/s")
	}
	return fmt.Sprint(n * (bytes / 1e6)), nil
}

// AcceptDuration lets an integer flag that counts units of time also take a duration.
func AcceptDuration(f *pflag.Flag, unit time.Duration, unitName string) {
	f.Value = respelled{f.Value, func(s string) (string, error) {
		if _, err := strconv.ParseInt(s, 0, 64); err == nil {
			return s, nil
		}
		d, err := parseDuration(s)
		if err != nil || d%unit != 0 {
			return "", fmt.Errorf("want whole %s, as a number or a duration such as 15m or 2h", unitName)
		}
		return strconv.FormatInt(int64(d/unit), 10), nil
	}}
}

// RejectSingleDash returns a usage error for a long flag with one dash. pflag would
// read -group=g as -g with the value "roup=g".
func RejectSingleDash(cmd *cobra.Command, args []string) error {
	if end := slices.Index(args, "--"); end >= 0 {
		args = args[:end]
	}
	takesValue := false
	for _, arg := range args {
		name, _, hasValue := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if takesValue || !strings.HasPrefix(arg, "-") {
			takesValue = false
			continue
		}
		f := cmd.Flag(name)
		if f != nil && !strings.HasPrefix(arg, "--") {
			return &UsageError{Err: fmt.Errorf("unknown flag: -%s", name), Hint: DidYouMean("--" + name)}
		}
		if len(name) == 1 {
			f = cmd.Flags().ShorthandLookup(name)
		}
		takesValue = f != nil && f.NoOptDefVal == "" && !hasValue
	}
	return nil
}
