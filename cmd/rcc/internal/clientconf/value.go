package clientconf

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
)

// normalize returns the spelling in which enumerated values are compared.
func normalize(value string) string {
	return strings.ReplaceAll(strings.ToUpper(strings.TrimSpace(value)), "-", "_")
}

// oneOf returns the choice that equals the value of s, ignoring case and the
// difference between - and _. If there is none, it records a problem and returns
// "".
func (l *loader) oneOf(s setting, choices ...string) string {
	for _, choice := range choices {
		if normalize(s.value) == normalize(choice) {
			return choice
		}
	}
	l.addProblem(s, "", "want %s", strings.Join(choices, ", "))
	return ""
}

// boolean returns the value of s in any of librdkafka's spellings. For another
// value, it records a problem and returns true.
func (l *loader) boolean(s setting) bool {
	switch normalize(s.value) {
	case "F", "0":
		return false
	case "T", "1":
		return true
	}
	return l.oneOf(s, "true", "false") != "false"
}

// splitList splits a list at commas and whitespace.
func splitList(value string) []string {
	return strings.FieldsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// simpleName returns the name of a Java class without its package, so that shaded
// classes are accepted.
func simpleName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

// quotes lists the quotation marks of shells and word processors.
const quotes = "\"'\u2018\u2019\u201c\u201d"

// describeCaveat returns a message if the value of s has syntax that other config
// formats interpret but properties files do not, and "" otherwise.
func (s setting) describeCaveat() string {
	v := s.value
	switch {
	case s.caveat != "":
		return s.key + " " + s.caveat
	case len(v) > 1 && strings.TrimLeft(v, quotes) != v && strings.TrimRight(v, quotes) != v:
		return "the quotes around the value of " + s.key + " are treated as part of the value"
	case strings.ContainsAny(v, "\u00a0\u202f\u200b\ufeff"):
		return "the value of " + s.key + " contains a no-break or zero-width space, which is not whitespace here"
	case s.file != "" && s.key != saslJaasConfig && (strings.Contains(v, " #") || strings.Contains(v, "\t#")):
		return "the # in the value of " + s.key + " does not start a comment; the value extends to the end of the line"
	}
	return ""
}

// describeAmbiguity returns a message if another client would decode the value of
// s differently, and "" otherwise.
func (s setting) describeAmbiguity() string {
	if s.ambiguity == "" {
		return ""
	}
	return cmp.Or(s.key, "the value") + " " + s.ambiguity
}

// explainValues reports the caveat of each value: as the hint of the problems
// that name its key, and otherwise as a warning. It adds how an ambiguous value
// was decoded to those problems and to the login hint.
func (l *loader) explainValues() {
	for _, name := range l.names() {
		s := l.settings[name]
		caveat := s.describeCaveat()
		hint := caveat
		if caveat != "" {
			l.config.warn("%s", hint)
		} else if s.ambiguity != "" {
			hint = s.describeAmbiguity()
			if slices.Contains([]string{saslUsername, saslPassword, saslJaasConfig, oauthClientSecret}, name) {
				l.config.LoginHint = hint
			}
			if slices.Contains([]string{saslUsername, saslPassword, oauthClientSecret}, name) && strings.ContainsAny(s.value, escapedControls) {
				l.config.warn("%s has a tab or line break, because it %s", s.key, s.ambiguity)
			}
		}
		for i, p := range l.problems {
			own := p.Key == s.key && p.rank == s.rank && p.Line == s.line
			namesPassword := strings.HasSuffix(name, ".password") && strings.Contains(p.Text, s.key)
			takesHint := caveat != "" || p.Hint == ""
			if takesHint && (own || namesPassword) {
				l.problems[i].Hint = hint
			}
		}
	}
}
