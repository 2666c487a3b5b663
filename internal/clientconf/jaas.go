package clientconf

import (
	"fmt"
	"strings"
)

// parseJaas parses a sasl.jaas.config value with a single entry: a login module,
// a control flag, options and a semicolon. The problem message never quotes the
// input, except for a well-known module name.
func parseJaas(text, mechanism string) (c credentials, problem string) {
	t := jaasLexer{rest: text}
	module, flag := t.next(), t.next()
	if problem := checkModule(module, mechanism); problem != "" {
		return c, problem
	}
	if !isFlag(flag) {
		return c, "want a control flag, such as required, after the login module"
	}
	options := make(map[string]string)
	for {
		name := t.next()
		if name.kind == tokenSemicolon {
			break
		}
		equals, value := t.next(), t.next()
		if name.kind != tokenWord || equals.kind != tokenEquals || value.kind != tokenWord && value.kind != tokenString {
			return c, `want options such as username="..." password="..." and a semicolon at the end`
		}
		options[name.text] = value.text
	}
	if t.next().kind != tokenEOF {
		return c, "unexpected text after the semicolon; only one login module is supported"
	}
	c = credentials{user: options["username"], password: options["password"], token: strings.EqualFold(options["tokenauth"], "true")}
	switch {
	case c.user == "":
		return c, "the login module has no username"
	case c.password == "":
		return c, "the login module has no password"
	}
	return c, ""
}

// checkModule returns an error message unless the login module matches the
// mechanism. It ignores the Java package, so that shaded classes are accepted.
func checkModule(module token, mechanism string) string {
	if module.kind != tokenWord {
		return "want a login module, such as org.apache.kafka.common.security.plain.PlainLoginModule"
	}
	want := "ScramLoginModule"
	if mechanism == "PLAIN" {
		want = "PlainLoginModule"
	}
	name := module.text[strings.LastIndexByte(module.text, '.')+1:]
	switch name {
	case want:
		return ""
	case "PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule", "Krb5LoginModule", "IAMLoginModule":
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

func (t *jaasLexer) next() token {
	t.rest = strings.TrimLeft(t.rest, " \t\r\n\f")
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
			if i++; i < len(t.rest) {
				b.WriteByte(escaped(t.rest[i]))
			}
		default:
			b.WriteByte(c)
		}
	}
	t.rest = ""
	return token{kind: tokenUnterminated}
}

func escaped(c byte) byte {
	switch c {
	case 'n':
		return '\n'
	case 't':
		return '\t'
	case 'r':
		return '\r'
	}
	return c
}
