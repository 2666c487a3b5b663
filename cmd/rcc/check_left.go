package main

import (
	"regexp"
	"strings"
)

// Bounds of what is told of the things that are left behind.
const (
	maxReasonsShown = 5 // reasons
	maxNamesShown   = 3 // names of each
)

// localAddress is the client's end of a connection: another one in every error.
var localAddress = regexp.MustCompile(`\b(read|write) tcp \S+->`)

// warnLeftovers names what is left behind, a line for each reason.
func (a *App) warnLeftovers(left []string) {
	var reasons []string
	names := map[string][]string{}
	for _, leftover := range left {
		name, reason, _ := strings.Cut(OneLine(leftover), ": ")
		reason = localAddress.ReplaceAllString(reason, "$1 tcp ")
		if names[reason] == nil {
			reasons = append(reasons, reason)
		}
		names[reason] = append(names[reason], name)
	}
	for _, reason := range reasons[:min(maxReasonsShown, len(reasons))] {
		shown := names[reason][:min(maxNamesShown, len(names[reason]))]
		more := ""
		if n := len(names[reason]) - len(shown); n > 0 {
			more = " and " + Plural(int64(n), "other")
		}
		a.Warnf("left behind: %s%s: %s", strings.Join(shown, ", "), more, reason)
	}
	if more := len(reasons) - maxReasonsShown; more > 0 {
		a.Warnf("left behind: more, for %s", Plural(int64(more), "other reason"))
	}
}
