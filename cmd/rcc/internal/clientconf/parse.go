package clientconf

import (
	"strconv"
	"strings"
	"unicode/utf16"

	"example.com/readcommitted/cmd/rcc/internal/textfile"
)

// setting is a property with its source location.
type setting struct {
	key, value string
	file       string // "" for an argument
	line       int    // 1-based line number of the key
	rank       int    // position of the source; see [Problem]

	ambiguity string // see [dialect.ambiguity]
	caveat    string // why the value is probably not the intended one
}

// space lists the whitespace characters of the properties syntax.
const space = " \t\f"

// parseFile parses the decoded text of a properties file. It reports malformed
// lines to r without quoting them, because they may contain secrets.
func parseFile(file string, rank int, text string, d dialect, r *problemList) []setting {
	var settings []setting
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	for i := 0; i < len(lines); i++ {
		s := setting{file: file, line: i + 1, rank: rank}
		line := strings.TrimLeft(lines[i], space)
		if line == "" || line[0] == '#' || line[0] == '!' {
			continue
		}
		var joined strings.Builder
		for d != dialectKcat && continued(line) && i+1 < len(lines) {
			i++
			joined.WriteString(line[:len(line)-1])
			line = strings.TrimLeft(lines[i], space)
		}
		line = joined.String() + line
		if problem := s.parse(line, d); problem != "" {
			r.addProblem(s, s.describeAmbiguity(), "%s", problem)
			continue
		}
		settings = append(settings, s)
	}
	return settings
}

// continued reports whether a line ends in a backslash that is not escaped.
func continued(line string) bool { return trailingBackslashes(line)%2 == 1 }

func trailingBackslashes(s string) int {
	return len(s) - len(strings.TrimRight(s, `\`))
}

// parse sets the key and value from line. It returns an error message, or "" on
// success.
func (s *setting) parse(line string, d dialect) string {
	switch {
	case continued(line) && d == dialectJava:
		line = line[:len(line)-1]
	case continued(line) && d == dialectMixed:
		return `line continuation at end of file; write \\ for a literal backslash`
	}
	key, value, separated := cutKey(line)
	key, ok := unescape(textfile.ToUTF8(key), d)
	if !ok {
		return badEscape
	}
	if !separated {
		s.key = knownKey(key)
		return "no value, want key=value"
	}
	if key == "" {
		return "no key, want key=value"
	}
	s.key = quotableKey(key)
	s.ambiguity = d.ambiguity(key, value)
	if d != dialectKcat || !strings.HasPrefix(key, "ssl.") { // OpenSSL takes paths and passwords as bytes
		value = textfile.ToUTF8(value)
	}
	switch d {
	case dialectKcat:
		s.value = kcatValue(key, value)
	case dialectJava:
		s.value, ok = unescape(value, d)
	case dialectMixed:
		s.value, ok = unescape(trimRight(value), d)
		if isPath(key) && (!ok || strings.ContainsAny(s.value, escapedControls)) { // C:\users and C:\temp hold no escapes
			s.value = kcatValue(key, value)
			ok = true
		}
	}
	if !ok {
		return badEscape
	}
	s.key = key
	return ""
}

// cutKey cuts a line at the first separator that is not escaped.
func cutKey(line string) (key, value string, separated bool) {
	for i := 0; i < len(line); i++ {
		switch line[i] {
		case '\\':
			i++
		case '=', ':', ' ', '\t', '\f':
			value = strings.TrimLeft(line[i:], space)
			if value != "" && (value[0] == '=' || value[0] == ':') {
				return line[:i], strings.TrimLeft(value[1:], space), true
			}
			return line[:i], value, value != ""
		}
	}
	return line, "", false
}

// trimRight removes unescaped trailing whitespace.
func trimRight(value string) string {
	trimmed := strings.TrimRight(value, space)
	if trimmed != value && continued(trimmed) {
		return value[:len(trimmed)+1]
	}
	return trimmed
}

// parseArgument parses a key=value argument. The value is neither unescaped nor
// trimmed.
func parseArgument(argument string, rank int, r *problemList) (setting, bool) {
	key, value, separated := strings.Cut(argument, "=")
	s := setting{key: strings.Trim(key, space), value: value, rank: rank}
	switch {
	case !separated:
		s.key = knownKey(s.key)
		r.addProblem(s, "", "no value, want key=value")
		return s, false
	case s.key == "":
		r.addProblem(s, "", "no key, want key=value")
		return s, false
	}
	return s, true
}

const badEscape = `\u needs four hexadecimal digits`

// escapedControls lists the control characters that have an escape.
const escapedControls = "\t\n\r\f"

// simpleEscapes maps the character after a backslash to its unescaped value.
var simpleEscapes = map[byte]byte{
	't': '\t', 'n': '\n', 'r': '\r', 'f': '\f',
	'\\': '\\', '=': '=', ':': ':', '#': '#', '!': '!', '"': '"', '\'': '\'', ' ': ' ',
}

// unescape decodes escape sequences of the Java or the mixed dialect. It reports
// false for a malformed \u escape.
func unescape(s string, d dialect) (string, bool) {
	if !strings.Contains(s, `\`) {
		return s, true
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' || i+1 == len(s) {
			b.WriteByte(s[i])
			continue
		}
		next := s[i+1]
		if next == 'u' {
			r, size, ok := unicodeEscape(s[i:])
			if !ok {
				return "", false
			}
			b.WriteRune(r)
			i += size - 1
			continue
		}
		if c, known := simpleEscapes[next]; known {
			b.WriteByte(c)
			i++
			continue
		}
		if d != dialectJava {
			b.WriteByte('\\')
		}
	}
	return b.String(), true
}

// unicodeEscape decodes the \uXXXX escape or surrogate pair at the start of s.
func unicodeEscape(s string) (r rune, size int, ok bool) {
	r, ok = codeUnit(s)
	if !ok {
		return 0, 0, false
	}
	if utf16.IsSurrogate(r) && len(s) > 6 {
		if low, isUnit := codeUnit(s[6:]); isUnit {
			if pair := utf16.DecodeRune(r, low); pair != '\uFFFD' {
				return pair, 12, true
			}
		}
	}
	return r, 6, true // WriteRune encodes an unpaired surrogate as U+FFFD
}

func codeUnit(s string) (rune, bool) {
	if len(s) < 6 || s[:2] != `\u` {
		return 0, false
	}
	n, err := strconv.ParseUint(s[2:6], 16, 16)
	return rune(n), err == nil
}
