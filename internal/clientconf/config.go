package clientconf

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Config is a validated client configuration.
type Config struct {
	Brokers   []string // bootstrap addresses; empty if unset
	Isolation string   // read_committed, read_uncommitted, or "" if unset

	Protocol  string // PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
	Mechanism string // empty without SASL
	User      string // empty without SASL

	CAProperty        string // property that supplied the CAs; "" for the system trust store
	ClientCertificate bool   // whether a client certificate is configured

	// DialTimeout limits one connection attempt. It is 0 if unset.
	DialTimeout time.Duration

	Warnings []string  // insecure or suspicious settings
	Ignored  []Ignored // properties that have no effect, by file

	options []kgo.Opt
}

// Ignored lists the properties in a file that have no effect.
type Ignored struct {
	File string
	Keys []string // sorted
}

// Options returns the kgo options for all settings except Brokers and Isolation.
func (c *Config) Options() []kgo.Opt { return slices.Clone(c.options) }

// TLS reports whether connections are encrypted.
func (c *Config) TLS() bool { return c.Protocol == "SSL" || c.Protocol == "SASL_SSL" }

// SASL reports whether the client authenticates with SASL.
func (c *Config) SASL() bool { return strings.HasPrefix(c.Protocol, "SASL_") }

func (c *Config) warn(format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
}

func (c *Config) addOptions(opts ...kgo.Opt) { c.options = append(c.options, opts...) }

// build converts the merged settings into l.config.
func (l *loader) build() {
	l.configureBrokers()
	l.configureIdentity()
	l.configureIsolation()
	l.configureNumeric()
	l.checkConflicts()
	l.configureSecurity()
}

func (l *loader) configureBrokers() {
	s, ok := l.get(bootstrapServers)
	if !ok {
		return
	}
	for address := range strings.SplitSeq(s.value, ",") {
		address = strings.TrimSpace(address)
		if address == "" {
			continue
		}
		if problem, hint := CheckAddress(address); problem != "" {
			l.addProblem(s, hint, "%s", problem)
			return
		}
		l.config.Brokers = append(l.config.Brokers, address)
	}
}

// CheckAddress validates a bootstrap address. It returns an error message and an
// optional hint, or empty strings if the address is valid. Neither result quotes
// the address, which could be a URL that contains a password.
func CheckAddress(address string) (problem, hint string) {
	switch {
	case strings.Contains(address, "://"):
		hint = "remove the URL scheme and set security.protocol instead"
	case strings.Contains(address, "@"):
		hint = "remove the credentials and set sasl.username and sasl.password instead"
	case strings.Contains(address, ";"):
		hint = "separate addresses with commas"
	case validAddress(address):
		return "", ""
	}
	return "want HOST:PORT,...", hint
}

// validAddress reports whether kgo accepts the address. The port is optional.
func validAddress(address string) bool {
	if address == "" || strings.ContainsAny(address, " \t/@") || kgo.ValidateOpts(kgo.SeedBrokers(address)) != nil {
		return false
	}
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return !strings.HasSuffix(address, ":") // without a port, or IPv6 without brackets
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n > 0
}

// kgo's length limits, in bytes.
const (
	maxClientID = 256
	maxRack     = 512
)

func (l *loader) configureIdentity() {
	if s, ok := l.get(clientID); ok {
		if len(s.value) > maxClientID {
			l.addProblem(s, "", "longer than %d bytes", maxClientID)
		}
		l.config.addOptions(kgo.ClientID(s.value))
	}
	if s, ok := l.get(clientRack); ok {
		if len(s.value) > maxRack {
			l.addProblem(s, "", "longer than %d bytes", maxRack)
		}
		l.config.addOptions(kgo.Rack(s.value))
	}
}

func (l *loader) configureIsolation() {
	s, ok := l.get(isolationLevel)
	if !ok {
		return
	}
	l.config.Isolation = l.oneOf(s, "read_committed", "read_uncommitted")
}

// oneOf returns the choice that equals the value of s, ignoring case. If there
// is none, it records a problem and returns "".
func (l *loader) oneOf(s setting, choices ...string) string {
	for _, choice := range choices {
		if strings.EqualFold(s.value, choice) {
			return choice
		}
	}
	l.addProblem(s, "", "want %s", strings.Join(choices, ", "))
	return ""
}
