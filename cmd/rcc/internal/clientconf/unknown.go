package clientconf

import (
	"fmt"
	"slices"
	"strings"
)

// securityPrefixes are the beginnings of all security properties.
var securityPrefixes = []string{"ssl", "sasl", "security", "enable.ssl", "https.ca"}

func isSecurityKey(key string) bool {
	return slices.ContainsFunc(securityPrefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// suggest returns the name closest to word, or "" if none is close.
func (l *loader) suggest(word string, names ...string) string {
	if l.Suggest == nil || word == "" || len(word) > 200 {
		return ""
	}
	return l.Suggest(word, names)
}

// rejectUnknown reports an unknown property.
func (l *loader) rejectUnknown(s setting) {
	hint := l.suggest(s.key, knownNames()...)
	if hint != "" {
		hint = "did you mean " + hint + "?"
	}
	l.addProblem(setting{key: quotableKey(s.key), file: s.file, line: s.line, rank: s.rank}, hint, "unknown property")
}

// ignoreUnknown handles an unknown key in a file, which may belong to another
// Kafka component. It rejects a key that looks like a misspelled security
// property. It also rejects a key that looks like no property, unless the file
// is known to be a client's.
func (l *loader) ignoreUnknown(s setting, isClientFile bool) {
	key := strings.NewReplacer("_", ".", "-", ".").Replace(strings.ToLower(s.key))
	nearest := l.suggest(key, knownNames()...)
	first, _, _ := strings.Cut(key, ".")
	if nearestFirst, _, _ := strings.Cut(nearest, "."); strings.HasSuffix(key, "."+nearest) || l.suggest(first, nearestFirst) == "" {
		nearest = "" // another component's key, such as consumer.security.protocol
	}
	name := quotableKey(s.key)
	concernsSecurity := isSecurityKey(key) || isSecurityKey(nearest)
	notAProperty := name == "" && !isClientFile
	if concernsSecurity || notAProperty {
		l.rejectUnknown(s)
		return
	}
	if name == "" {
		name = fmt.Sprintf("line %d", s.line)
	}
	if category, _, _ := classify(nearest); category == categorySupported {
		name += " (did you mean " + nearest + "?)"
	}
	l.ignore(s.file, name)
}
