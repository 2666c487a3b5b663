package clientconf

import (
	"regexp"
	"strings"
	"unicode/utf8"
)

// dialect is a syntax of properties files. The dialects differ in the meaning of
// a backslash.
type dialect int

const (
	dialectMixed dialect = iota // Java's escapes; any other backslash is literal
	dialectJava                 // java.util.Properties: any other backslash is dropped
	dialectKcat                 // only \: and \= are escapes, and no line is continued
)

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

// dialectOf returns the dialect of a file. It is kcat's if the file has a
// librdkafka key and kcat can read every line, and Java's if it has a Java key and
// no librdkafka key. Whether a value is valid plays no part, or a mistake in one
// line would change the password in another.
func dialectOf(text string) dialect {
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
		isKcatJaas := key == saslJaasConfig && kcatJaas.MatchString(value)
		onlyKcatJaas := isKcatJaas && !strings.HasSuffix(value, ";") // Java requires the semicolon
		hasLibrdkafkaKey = hasLibrdkafkaKey || librdkafkaKey.MatchString(key) || onlyKcatJaas
		kcatReads = kcatReads && kcatLine.MatchString(line) && (!isJava || isKcatJaas)
	}
	switch {
	case hasLibrdkafkaKey && kcatReads:
		return dialectKcat
	case hasJavaKey && !hasLibrdkafkaKey:
		return dialectJava
	}
	return dialectMixed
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

// isPath reports whether the value of a property is a file path.
func isPath(key string) bool { return strings.HasSuffix(key, ".location") }

// ambiguity explains how a raw value is decoded if another client would decode
// it differently, and returns "" otherwise.
func (d dialect) ambiguity(key, raw string) string {
	switch {
	case strings.Contains(raw, `\`) && d == dialectKcat:
		return `is read as kcat reads it: a backslash is literal, and \\ is two backslashes`
	case strings.Contains(raw, `\`) && isPath(key):
		return `is read with Java's escapes: write C:\certs as C:/certs or C:\\certs`
	case strings.Contains(raw, `\`):
		return `is read with Java's escapes: write a backslash as \\, or as \\\\ in sasl.jaas.config`
	case d != dialectKcat && utf8.ValidString(raw) && utf8.RuneCountInString(raw) < len(raw):
		return `is read as UTF-8, whereas Java reads ISO-8859-1: write non-ASCII characters as \uXXXX`
	}
	return ""
}
