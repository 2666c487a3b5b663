package clientconf

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/textfile"
)

// reference matches ${provider:key} and ${provider:path:key} (KIP-297).
var reference = regexp.MustCompile(`\$\{([^}:]*):(?:([^}:]*):)?([^}]*)\}`)

// maxReferences limits the references of a configuration, because each can parse a whole file.
const maxReferences = 100

// resolveReferences replaces the references to config providers in all values.
// As in Java, a reference is literal text unless config.providers lists its
// provider.
func (l *loader) resolveReferences() {
	l.resolve(securityProtocol) // it decides which other values are needed
	for _, name := range l.names() {
		if name != securityProtocol && !strings.HasPrefix(name, configProviders) {
			l.resolve(name)
		}
	}
}

// resolve replaces the references in the named setting. A failure is a problem,
// unless the setting is unused.
func (l *loader) resolve(name string) {
	s := l.settings[name]
	found := len(reference.FindAllStringIndex(s.value, maxReferences+1))
	if found == 0 {
		return
	}
	l.references += found
	if l.references > maxReferences {
		l.addProblem(s, "", "the properties have more than %d ${...} references", maxReferences)
		return
	}
	declared := splitList(l.value(configProviders))
	s.value = reference.ReplaceAllStringFunc(s.value, func(text string) string {
		parts := reference.FindStringSubmatch(text)
		if !slices.Contains(declared, parts[1]) {
			s.caveat = "has a ${...} reference that is not replaced, because config.providers does not list its provider"
			return text
		}
		value, err := l.provide(parts[1], parts[2], parts[3])
		if err != nil && l.unusedByProtocol(s) {
			return text
		}
		if err != nil {
			l.addProblem(s, "", "%s: %v", text, err)
		}
		l.provided += int64(len(value))
		if textfile.ConfigLimit.Check(name, l.provided) != nil {
			l.addProblem(s, "", "%s: the referenced values exceed %d MiB in all", text, textfile.ConfigLimit)
			return ""
		}
		return value
	})
	if s.caveat == "" {
		s.value = strings.TrimSpace(s.value)
	}
	l.settings[name] = s
}

// provide looks up a value as Kafka's built-in config providers do.
func (l *loader) provide(provider, path, key string) (string, error) {
	prefix := configProviders + "." + provider
	allowedPaths := prefix + ".param.allowed.paths"
	switch simpleName(l.value(prefix + ".class")) {
	case "EnvVarConfigProvider":
		return l.provideVariable(key, prefix+".param.allowlist.pattern")
	case "DirectoryConfigProvider":
		text, err := l.readAllowed(filepath.Join(path, key), allowedPaths)
		return strings.TrimRight(textfile.ToUTF8(text), "\n"), err
	case "FileConfigProvider":
		text, err := l.readAllowed(path, allowedPaths)
		if err != nil {
			return "", err
		}
		for _, s := range slices.Backward(parseFile(path, 0, text, dialectJava, &problemList{})) {
			if s.key == key {
				return s.value, nil
			}
		}
		return "", fmt.Errorf("the file has no such key")
	}
	return "", fmt.Errorf("%s.class must be Kafka's EnvVarConfigProvider, FileConfigProvider or DirectoryConfigProvider", prefix)
}

// provideVariable returns an environment variable if the pattern in the named
// property allows it.
func (l *loader) provideVariable(variable, allowlist string) (string, error) {
	if s, ok := l.get(allowlist); ok {
		if allowed, _ := regexp.MatchString("^(?:"+s.value+")$", variable); !allowed {
			return "", fmt.Errorf("not allowed by %s", allowlist)
		}
	}
	value, ok := os.LookupEnv(variable)
	if !ok {
		return "", fmt.Errorf("the environment variable is not set")
	}
	return value, nil
}

// readAllowed reads a text file if the paths in the named property allow it.
func (l *loader) readAllowed(path, allowlist string) (string, error) {
	if s, ok := l.get(allowlist); ok && !slices.ContainsFunc(strings.Split(s.value, ","), func(allowed string) bool {
		relative, err := filepath.Rel(strings.TrimSpace(allowed), path)
		return err == nil && filepath.IsLocal(relative)
	}) {
		return "", fmt.Errorf("not allowed by %s", allowlist)
	}
	text, _, err := l.read.readText(path)
	return text, err
}
