package clientconf

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// dialect is a syntax of properties files. The dialects differ in the meaning of
// a backslash.
type dialect int

const (
	dialectMixed dialect = iota // Java's escapes; any other backslash is literal
	dialectJava                 // java.util.Properties: any other backslash is dropped
	dialectKcat                 // only \: and \= are escapes, and no line is continued
)

// maxDialects is the largest number of dialects that one file can have.
const maxDialects = 3

var (
	// librdkafkaKey and javaKey match keys that only one of the clients knows.
	librdkafkaKey = regexp.MustCompile(`^(sasl\.(username|password|mechanisms|oauthbearer\.(method|config|extensions|client\.(id|secret)))|` +
		`ssl\.(ca\..*|(key|certificate)\.(location|pem))|https\.ca\..*|enable\.ssl\..*|metadata\.broker\.list)$`)
	javaKey = regexp.MustCompile(`^(sasl\.jaas\.config|ssl\.(truststore\..*|keystore\.(type|key|certificate\.chain)|protocol|enabled\.protocols)|` +
		`config\.providers|.*\.class|.*serializer)$`)

	kcatLine = regexp.MustCompile(`^([a-z][a-z0-9_.]*)=`)
	// kcatJaas matches the only sasl.jaas.config that kcat accepts.
	kcatJaas = regexp.MustCompile(`^(org\.apache\.kafka\.common\.security\.plain\.PlainLoginModule\s+required)\s+username="([^"]+)"\s+password="([^"]+)"\s*;?$`)
)

// dialectsOf returns the dialects that a file may be written in, the most likely
// first. A file is kcat's if it has a librdkafka key and kcat can read every
// line. It is Java's if it has a Java key and no librdkafka key.
func dialectsOf(text string) []dialect {
	var hasLibrdkafkaKey, hasJavaKey bool
	kcatReads := true
	for line := range strings.SplitSeq(text, "\n") {
		line = strings.Trim(line, space)
		if line == "" || line[0] == '#' {
			continue
		}
		key, value, _ := cutKey(line)
		isJava := javaKey.MatchString(key)
		hasJavaKey = hasJavaKey || isJava
		hasLibrdkafkaKey = hasLibrdkafkaKey || librdkafkaKey.MatchString(key)
		isKcatJaas := key == saslJaasConfig && kcatJaas.MatchString(value)
		kcatReads = kcatReads && kcatLine.MatchString(line) && (!isJava || isKcatJaas)
	}
	switch {
	case hasLibrdkafkaKey && kcatReads:
		return []dialect{dialectKcat, dialectMixed}
	case hasLibrdkafkaKey:
		return []dialect{dialectMixed}
	case hasJavaKey && kcatReads:
		return []dialect{dialectJava, dialectMixed, dialectKcat}
	case hasJavaKey:
		return []dialect{dialectJava, dialectMixed}
	case kcatReads:
		return []dialect{dialectMixed, dialectJava, dialectKcat}
	}
	return []dialect{dialectMixed, dialectJava}
}

var kcatEscapes = strings.NewReplacer(`\:`, ":", `\=`, "=")

// kcatValue decodes a value as kcat does. kcat takes the credentials in
// sasl.jaas.config literally, so their backslashes are escaped for [parseJaas].
func kcatValue(key, value string) string {
	value = kcatEscapes.Replace(strings.TrimRight(value, space))
	if key == saslJaasConfig {
		return kcatJaas.ReplaceAllString(strings.ReplaceAll(value, `\`, `\\`), `$1 username="$2" password="$3";`)
	}
	return value
}

// toUTF8 converts text that is not UTF-8 from ISO-8859-1, the encoding of Java
// properties files.
func toUTF8(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	text, _ = charmap.ISO8859_1.NewDecoder().String(text) // every byte is valid
	return text
}

// ambiguity explains how a raw value is decoded if another client would decode
// it differently, and returns "" otherwise.
func (d dialect) ambiguity(raw string) string {
	switch {
	case strings.Contains(raw, `\`) && d == dialectKcat:
		return `is read as kcat reads it: a backslash is literal, and \\ is two backslashes`
	case strings.Contains(raw, `\`):
		return `is read with Java's escapes: write a backslash as \\, or as \\\\ in sasl.jaas.config`
	case d != dialectKcat && utf8.ValidString(raw) && utf8.RuneCountInString(raw) < len(raw):
		return `is read as UTF-8, whereas Java reads ISO-8859-1: write non-ASCII characters as \uXXXX`
	}
	return ""
}
