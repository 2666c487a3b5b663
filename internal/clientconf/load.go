package clientconf

import (
	"io/fs"
	"runtime"
	"slices"
)

// Sources lists the inputs of [Load] in increasing order of precedence.
type Sources struct {
	Files     []string // paths of properties files
	Arguments []string // key=value
	// Suggest returns the known name closest to a misspelled word, or "" if none
	// is close. If Suggest is nil, errors carry no suggestions.
	Suggest func(word string, known []string) string

	read func(name string) ([]byte, fs.FileMode, error) // nil means readFile
}

// Load reads the properties and the files they refer to. It reports all problems
// in a single *[Error].
func Load(from Sources) (*Config, error) {
	l := &loader{Sources: from, config: &Config{}}
	if l.read == nil {
		l.read = readFile
	}
	for i, file := range from.Files {
		l.count(l.file(file, i))
	}
	l.count(l.arguments(len(from.Files)))
	l.build()
	if err := l.err(); err != nil {
		return nil, err
	}
	return l.config, nil
}

// loader holds the state of one call to Load.
type loader struct {
	Sources
	report
	config *Config
	given  map[string]setting // effective settings by canonical name
}

// loadFile returns the supported settings of a properties file and records the
// ignored ones in l.config.
func (l *loader) file(name string, rank int) []setting {
	text, mode, err := l.read(name)
	if err != nil {
		l.add(setting{file: name, rank: rank}, "", "%v", err)
		return nil
	}
	var kept []setting
	var ignored []string
	for _, s := range parseFile(name, rank, text, &l.report) {
		switch k, _, advice := classify(s.key); {
		case k == effective:
			kept = append(kept, s)
		case k == idle:
			ignored = append(ignored, s.key)
		case k == unknown || s.value != "": // config templates often list unsupported properties with empty values
			l.reject(s, k, advice)
		}
	}
	if len(ignored) > 0 {
		slices.Sort(ignored)
		l.config.Ignored = append(l.config.Ignored, Ignored{File: name, Keys: slices.Compact(ignored)})
	}
	if readableByOthers(mode) && slices.ContainsFunc(kept, holdsSecret) {
		l.config.warn("%s contains secrets and is readable by other users (mode %04o); restrict it with chmod 600", name, mode.Perm())
	}
	return kept
}

// loadArguments returns the supported settings of the arguments. A property that
// has no effect is an error here, because the user passed it explicitly.
func (l *loader) arguments(rank int) []setting {
	var kept []setting
	for i, argument := range l.Arguments {
		s, ok := parseArgument(argument, rank+i, &l.report)
		if !ok {
			continue
		}
		k, _, advice := classify(s.key)
		switch k {
		case effective:
			kept = append(kept, s)
		case idle:
			l.add(s, advice, "has no effect on this command")
		default:
			l.reject(s, k, advice)
		}
	}
	return kept
}

// reject reports an unsupported or unknown property.
func (l *loader) reject(s setting, k kind, advice string) {
	if k == refused {
		l.add(s, advice, "not supported")
		return
	}
	near := ""
	if l.Suggest != nil && s.key != "" {
		near = l.Suggest(s.key, knownNames())
	}
	if near != "" {
		near = "did you mean " + near + "?"
	}
	s.key = shownKey(s.key)
	l.add(s, near, "unknown property")
}

// alternatives lists the mutually exclusive ways to configure one item. CA
// certificates, for example, have four forms. A form in a later source replaces
// the other forms from earlier sources.
var alternatives = []struct {
	what  string
	forms [][]string
}{
	{"the credentials", [][]string{{saslUsername, saslPassword}, {saslJaasConfig}}},
	{"the CA certificates", [][]string{{caLocation}, {caPEM}, {truststoreLocation}, {truststoreCertificates}}},
	{"the client certificate and key", [][]string{
		{certificateLocation, certificatePEM, keyLocation, keyPEM},
		{keystoreLocation},
		{keystoreChain, keystoreKey},
	}},
	{"the client certificate", [][]string{{certificateLocation}, {certificatePEM}}},
	{"the client key", [][]string{{keyLocation}, {keyPEM}}},
}

// merge applies the settings of one source over those of earlier sources. If a
// name is repeated, the last value wins.
func (l *loader) count(settings []setting) {
	if l.given == nil {
		l.given = make(map[string]setting)
	}
	source := make(map[string]setting)
	for _, s := range settings {
		_, name, _ := classify(s.key)
		source[name] = s
	}
	for _, a := range alternatives {
		for i, form := range a.forms {
			if !slices.ContainsFunc(form, func(name string) bool { return source[name].value != "" }) {
				continue
			}
			for j, other := range a.forms {
				if j != i {
					l.forget(other)
				}
			}
		}
	}
	for name, s := range source {
		l.given[name] = s
	}
}

func (l *loader) forget(names []string) {
	for _, name := range names {
		delete(l.given, name)
	}
}

// get returns the named setting and reports whether its value is non-empty.
func (l *loader) get(name string) (setting, bool) {
	s, ok := l.given[name]
	return s, ok && s.value != ""
}

// value returns the value of the named setting, or "" if it is unset.
func (l *loader) value(name string) string { return l.given[name].value }

// first returns the first of the named settings that has a value.
func (l *loader) first(names ...string) (setting, bool) {
	for _, name := range names {
		if s, ok := l.get(name); ok {
			return s, true
		}
	}
	return setting{}, false
}

// checkConflicts reports mutually exclusive properties that are set together.
func (l *loader) exclude() {
	for _, a := range alternatives {
		var before setting
		for _, form := range a.forms {
			s, ok := l.first(form...)
			switch {
			case !ok:
			case before.key == "":
				before = s
			default:
				l.add(s, "", "conflicts with %s: both set %s", before.key, a.what)
			}
		}
	}
}

func holdsSecret(s setting) bool {
	_, name, _ := classify(s.key)
	return slices.Contains(secrets, name) && s.value != ""
}

// readableByOthers reports whether a regular file is group- or world-readable.
// It returns false on Windows, where mode bits do not reflect access control.
func readableByOthers(mode fs.FileMode) bool {
	return runtime.GOOS != "windows" && mode.IsRegular() && mode.Perm()&0o044 != 0
}
