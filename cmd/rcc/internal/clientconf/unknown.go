package clientconf

import (
	"fmt"
	"slices"
	"strings"
)

// securityPrefixes are the beginnings of all security properties.
var securityPrefixes = []string{"ssl", "sasl", "security", "enable.ssl", "https.ca"}

// securityNames holds the security properties by their first word.
var securityNames = func() map[string][]string {
	names := make(map[string][]string)
	for _, name := range knownNames() {
		if isSecurityKey(name) {
			names[firstWord(name)] = append(names[firstWord(name)], name)
		}
	}
	return names
}()

func firstWord(key string) string {
	word, _, _ := strings.Cut(key, ".")
	return word
}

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

// rejectUnknown reports an unknown property. It searches for a spelling only if the problem is shown.
func (l *loader) rejectUnknown(s setting) {
	hint := ""
	if l.indexFor(s.rank, s.line) < maxProblems {
		hint = l.suggest(s.key, knownNames()...)
	}
	if hint != "" {
		hint = "did you mean " + hint + "?"
	}
	l.addProblem(setting{key: quotableKey(s.key), file: s.file, line: s.line, rank: s.rank}, hint, "unknown property")
}

var keySeparators = strings.NewReplacer("_", ".", "-", ".")

// normalizeKey undoes the spellings of environment variables and flags.
func normalizeKey(key string) string { return keySeparators.Replace(strings.ToLower(key)) }

// intendedName returns the property that a normalized key probably misspells, or "".
func (l *loader) intendedName(key string) string {
	nearest := l.suggest(key, knownNames()...)
	if strings.HasSuffix(key, "."+nearest) || l.suggest(firstWord(key), firstWord(nearest)) == "" {
		return "" // another component's key, such as consumer.security.protocol
	}
	return nearest
}

// concernsSecurity reports whether an unknown key looks like a misspelled security property.
// Every key of a file needs this check, so it searches all names only for a key that is close to one.
func (l *loader) concernsSecurity(key string) bool {
	key = normalizeKey(key)
	if isSecurityKey(key) {
		return true
	}
	for word, names := range securityNames {
		if l.suggest(firstWord(key), word) != "" && l.suggest(key, names...) != "" {
			return isSecurityKey(l.intendedName(key))
		}
	}
	return false
}

// describeUnknown names an unknown key for the list of ignored ones.
func (l *loader) describeUnknown(s setting) string {
	name := quotableKey(s.key)
	if name == "" {
		name = fmt.Sprintf("line %d", s.line)
	}
	intended := l.intendedName(normalizeKey(s.key))
	if category, _, _ := classify(intended); category == categorySupported {
		name += " (did you mean " + intended + "?)"
	}
	return name
}
