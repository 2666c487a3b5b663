package cli

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// TimeHelp introduces @TIME in the help of a command.
const TimeHelp = `@TIME is a time such as @2026-01-31T08:00 (UTC) or @-1h. See "rcc help times".`

const (
	readAsUTC    = "no zone given, using UTC"
	readAsMillis = "Unix milliseconds"
)

// parseTime parses a time with an optional prefix that ends in @.
func parseTime(text string, now time.Time) (Bound, error) {
	s := text[strings.IndexByte(text, '@')+1:]
	b := Bound{Kind: AtTime, Text: text, When: now}
	var ok bool
	if strings.EqualFold(s, "now") {
		b.Relative = true
		return b, nil
	}
	if b.When, b.reading, ok = parseDate(s); ok {
		return b, nil
	}
	if b.When, b.reading, ok = parseUnixTime(s); ok {
		return b, nil
	}
	d, err := parseDuration(s)
	if err != nil {
		return Bound{}, errors.New("want a time such as @2026-01-31, @2026-01-31T08:00:00+01:00, @1769846400 or @-1h")
	}
	if s[0] != '-' && s[0] != '+' {
		return Bound{}, &HintError{Err: errors.New("a relative time needs a sign"), Hint: "use @-" + s + " for the past, or @+" + s + " for the future"}
	}
	b.When = now.Add(d)
	b.Relative = true
	return b, nil
}

// parseDate parses ISO 8601 and its usual variants. The default zone is UTC, as in
// rcc's output.
func parseDate(s string) (when time.Time, reading string, ok bool) {
	s = strings.Replace(strings.ToUpper(s), " ", "T", 1)
	s = strings.NewReplacer(" ", "", "UTC", "Z", "GMT", "Z").Replace(s)
	for _, layout := range []string{time.DateOnly, "20060102", "2006-01-02T15:04", "2006-01-02T15:04:05", "20060102T150405"} {
		if when, err := time.Parse(layout, s); err == nil {
			return when, readAsUTC, true
		}
		for _, zone := range []string{"Z07:00", "Z0700", "Z07"} {
			if when, err := time.Parse(layout+zone, s); err == nil && strings.Contains(layout, "T") {
				return when, "", true
			}
		}
	}
	return time.Time{}, "", false
}

var unixTime = regexp.MustCompile(`^(\d+)(?:\.(\d+))?$`)

// parseUnixTime infers the unit from the magnitude. The units do not overlap for
// times from 2001 to 5138. Smaller numbers are milliseconds, like Kafka's timestamps.
func parseUnixTime(s string) (when time.Time, reading string, ok bool) {
	m := unixTime.FindStringSubmatch(s)
	if m == nil {
		return time.Time{}, "", false
	}
	n, err := strconv.ParseInt(m[1], 10, 64)
	switch {
	case err != nil:
		return time.Time{}, "", false
	case n >= 1e17:
		return time.Unix(0, n), "Unix nanoseconds", true
	case n >= 1e14:
		return time.UnixMicro(n), "Unix microseconds", true
	case n >= 1e11, n < 1e9:
		return time.UnixMilli(n), readAsMillis, true
	}
	fraction, _ := time.ParseDuration("0." + m[2] + "s") // the pattern admits only digits
	return time.Unix(n, 0).Add(fraction), "Unix seconds", true
}

var (
	durationTerm = regexp.MustCompile(`([\d.]+) ?([a-zA-Z]+) ?`)
	// durationUnits adds to the units of [time.ParseDuration]. M is not a unit,
	// because it could mean months or minutes.
	durationUnits = map[string]time.Duration{
		"S": time.Second, "sec": time.Second, "second": time.Second,
		"min": time.Minute, "minute": time.Minute,
		"H": time.Hour, "hr": time.Hour, "hour": time.Hour,
		"d": 24 * time.Hour, "D": 24 * time.Hour, "day": 24 * time.Hour,
		"w": 7 * 24 * time.Hour, "W": 7 * 24 * time.Hour, "week": 7 * 24 * time.Hour,
	}
)

// parseDuration is like [time.ParseDuration], but also accepts days, weeks and
// unit names, as in 1d12h or "5 minutes".
func parseDuration(s string) (time.Duration, error) {
	d, err := time.ParseDuration(durationTerm.ReplaceAllStringFunc(s, func(term string) string {
		m := durationTerm.FindStringSubmatch(term)
		n, err := strconv.ParseFloat(m[1], 64)
		if unit, ok := durationUnits[strings.TrimSuffix(m[2], "s")]; ok && err == nil {
			return strconv.FormatFloat(n*unit.Seconds(), 'f', -1, 64) + "s"
		}
		return m[1] + m[2]
	}))
	if err != nil {
		return 0, errors.New("want a duration with a unit, such as 30s, 15m, 2h or 7d")
	}
	return d, nil
}
