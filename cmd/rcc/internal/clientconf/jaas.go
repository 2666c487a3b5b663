package clientconf

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// jaasOptions holds the options of a login module by name.
type jaasOptions map[string]string

// parseJaas parses a sasl.jaas.config value with a single entry: a login module,
// a control flag, options and a semicolon. The problem message never quotes the
// input, except for a well-known module name.
func parseJaas(text, mechanism string) (options jaasOptions, problem string) {
	t := jaasLexer{rest: text}
	module, flag := t.next(), t.next()
	if problem := checkModule(module, mechanism); problem != "" {
		return nil, problem
	}
	if !isFlag(flag) {
		return nil, "want a control flag, such as required, after the login module"
	}
	options = make(jaasOptions)
	for {
		name := t.next()
		if name.kind == tokenSemicolon {
			break
		}
		equals, value := t.next(), t.next()
		hasValue := value.kind == tokenWord || value.kind == tokenString
		if name.kind != tokenWord || equals.kind != tokenEquals || !hasValue {
			return nil, `want options such as username="..." password="..." and a semicolon at the end`
		}
		options[name.text] = value.text
	}
	if t.next().kind != tokenEOF {
		return nil, "unexpected text after the semicolon; only one login module is supported"
	}
	if mechanism != mechanismOAuth && mechanism != mechanismIAM {
		for _, name := range []string{"username", "password"} {
			if options[name] == "" {
				return nil, "the login module has no " + name
			}
		}
	}
	return options, ""
}

// loginModules maps each supported mechanism to its login module.
var loginModules = map[string]string{
	"PLAIN": "PlainLoginModule", "SCRAM-SHA-256": "ScramLoginModule", "SCRAM-SHA-512": "ScramLoginModule",
	mechanismOAuth: "OAuthBearerLoginModule", mechanismIAM: "IAMLoginModule",
}

// checkModule returns an error message unless the login module matches the
// mechanism.
func checkModule(module token, mechanism string) string {
	if module.kind != tokenWord {
		return "want a login module, such as org.apache.kafka.common.security.plain.PlainLoginModule"
	}
	name := simpleName(module.text)
	want := loginModules[mechanism]
	passwordModules := []string{"PlainLoginModule", "ScramLoginModule"} // interchangeable in the Java client
	switch {
	case name == want, slices.Contains(passwordModules, name) && slices.Contains(passwordModules, want):
		return ""
	case slices.Contains(append(passwordModules, "OAuthBearerLoginModule", "Krb5LoginModule", "IAMLoginModule"), name):
		return fmt.Sprintf("%s does not match sasl.mechanism %s", name, mechanism)
	}
	return fmt.Sprintf("want %s for sasl.mechanism %s", want, mechanism)
}

func isFlag(t token) bool {
	switch strings.ToLower(t.text) {
	case "required", "requisite", "sufficient", "optional":
		return t.kind == tokenWord
	}
	return false
}

type tokenKind int

const (
	tokenEOF tokenKind = iota
	tokenWord
	tokenString
	tokenEquals
	tokenSemicolon
	tokenUnterminated // missing closing quote
)

type token struct {
	kind tokenKind
	text string
}

// jaasLexer splits a JAAS entry into tokens.
type jaasLexer struct{ rest string }

// jaasSpace matches whitespace and comments. As in Java, a comment without an end takes the rest
// of the text, which each later token would otherwise search again.
var jaasSpace = regexp.MustCompile(`^(\s+|//.*|/\*(?s:.*?)(\*/|$))*`)

func (t *jaasLexer) next() token {
	t.rest = t.rest[len(jaasSpace.FindString(t.rest)):]
	if t.rest == "" {
		return token{kind: tokenEOF}
	}
	switch c := t.rest[0]; c {
	case '=':
		t.rest = t.rest[1:]
		return token{kind: tokenEquals}
	case ';':
		t.rest = t.rest[1:]
		return token{kind: tokenSemicolon}
	case '"', '\'':
		return t.quotedString(c)
	}
	n := strings.IndexAny(t.rest, " \t\r\n\f=;\"'")
	if n < 0 {
		n = len(t.rest)
	}
	text := t.rest[:n]
	t.rest = t.rest[n:]
	return token{tokenWord, text}
}

// quotedString reads a string up to its closing quote and decodes backslash
// escapes.
func (t *jaasLexer) quotedString(mark byte) token {
	var b strings.Builder
	for i := 1; i < len(t.rest); i++ {
		switch c := t.rest[i]; c {
		case mark:
			t.rest = t.rest[i+1:]
			return token{tokenString, b.String()}
		case '\\':
			text, size := jaasEscape(t.rest[i+1:])
			b.WriteString(text)
			i += size
		default:
			b.WriteByte(c)
		}
	}
	t.rest = ""
	return token{kind: tokenUnterminated}
}

var octalEscape = regexp.MustCompile(`^([0-3][0-7]{2}|[0-7]{1,2})`)

// jaasEscape decodes the text after a backslash as java.io.StreamTokenizer does,
// and returns the number of bytes that it used.
func jaasEscape(s string) (text string, size int) {
	if digits := octalEscape.FindString(s); digits != "" {
		n, _ := strconv.ParseUint(digits, 8, 8)
		return string(rune(n)), len(digits)
	}
	if s == "" {
		return "", 0
	}
	if i := strings.IndexByte("abfnrtv", s[0]); i >= 0 {
		return "\a\b\f\n\r\t\v"[i : i+1], 1
	}
	return s[:1], 1
}
