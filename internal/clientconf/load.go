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
func Load(sources Sources) (*Config, error) {
	l := &loader{Sources: sources, config: &Config{}}
	if l.read == nil {
		l.read = readFile
	}
	for i, file := range sources.Files {
		l.merge(l.loadFile(file, i))
	}
	l.merge(l.loadArguments(len(sources.Files)))
	l.build()
	if err := l.err(); err != nil {
		return nil, err
	}
	return l.config, nil
}

// loader holds the state of one call to Load.
type loader struct {
	Sources
	problemList
	config   *Config
	settings map[string]setting // effective settings by canonical name
}

// loadFile returns the supported settings of a properties file and records the
// ignored ones in l.config.
func (l *loader) loadFile(name string, rank int) []setting {
	text, mode, err := l.read(name)
	if err != nil {
		l.addProblem(setting{file: name, rank: rank}, "", "%v", err)
		return nil
	}
	var kept []setting
	var ignored []string
	for _, s := range parseFile(name, rank, text, &l.problemList) {
		switch k, _, hint := classify(s.key); {
		case k == categorySupported:
			kept = append(kept, s)
		case k == categoryIgnored:
			ignored = append(ignored, s.key)
		case k == categoryUnknown || s.value != "": // config templates often list unsupported properties with empty values
			l.reject(s, k, hint)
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
func (l *loader) loadArguments(rank int) []setting {
	var kept []setting
	for i, argument := range l.Arguments {
		s, ok := parseArgument(argument, rank+i, &l.problemList)
		if !ok {
			continue
		}
		k, _, hint := classify(s.key)
		switch k {
		case categorySupported:
			kept = append(kept, s)
		case categoryIgnored:
			l.addProblem(s, hint, "has no effect on this command")
		default:
			l.reject(s, k, hint)
		}
	}
	return kept
}

// reject reports an unsupported or unknown property.
func (l *loader) reject(s setting, k category, hint string) {
	if k == categoryUnsupported {
		l.addProblem(s, hint, "not supported")
		return
	}
	suggestion := ""
	if l.Suggest != nil && s.key != "" {
		suggestion = l.Suggest(s.key, knownNames())
	}
	if suggestion != "" {
		suggestion = "did you mean " + suggestion + "?"
	}
	s.key = quotableKey(s.key)
	l.addProblem(s, suggestion, "unknown property")
}

// alternatives lists the mutually exclusive ways to configure one item. CA
// certificates, for example, have four forms. A form in a later source replaces
// the other forms from earlier sources.
var alternatives = []struct {
	item  string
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
func (l *loader) merge(settings []setting) {
	if l.settings == nil {
		l.settings = make(map[string]setting)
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
					l.unset(other)
				}
			}
		}
	}
	for name, s := range source {
		l.settings[name] = s
	}
}

func (l *loader) unset(names []string) {
	for _, name := range names {
		delete(l.settings, name)
	}
}

// get returns the named setting and reports whether its value is non-empty.
func (l *loader) get(name string) (setting, bool) {
	s, ok := l.settings[name]
	return s, ok && s.value != ""
}

// value returns the value of the named setting, or "" if it is unset.
func (l *loader) value(name string) string { return l.settings[name].value }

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
func (l *loader) checkConflicts() {
	for _, a := range alternatives {
		var previous setting
		for _, form := range a.forms {
			s, ok := l.first(form...)
			switch {
			case !ok:
			case previous.key == "":
				previous = s
			default:
				l.addProblem(s, "", "conflicts with %s: both set %s", previous.key, a.item)
			}
		}
	}
}

func holdsSecret(s setting) bool {
	_, name, _ := classify(s.key)
	return slices.Contains(secretProperties, name) && s.value != ""
}

// readableByOthers reports whether a regular file is group- or world-readable.
// It returns false on Windows, where mode bits do not reflect access control.
func readableByOthers(mode fs.FileMode) bool {
	return runtime.GOOS != "windows" && mode.IsRegular() && mode.Perm()&0o044 != 0
}
