package clientconf

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Config is a validated client configuration.
type Config struct {
	Brokers   []string // bootstrap addresses without schemes; empty if unset
	Isolation string   // read_committed, read_uncommitted (never from a file), or "" if unset
	NoCommits bool     // enable.auto.commit is false

	Protocol  string // PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
	Mechanism string // empty without SASL
	User      string // empty unless the mechanism is PLAIN or SCRAM
	// LoginHint explains how the credentials were decoded, if another client
	// would decode them differently.
	LoginHint string

	CAProperty        string // property that supplied the CAs; "" for the system trust store
	ClientCertificate bool   // whether a client certificate is configured
	CipherSuites      bool   // whether ssl.cipher.suites is set
	// SkippedClientEntry describes an unusable key or issuer in the key store,
	// which a broker may have required. It is "" if there is none.
	SkippedClientEntry string

	// DialTimeout limits one connection attempt. It is 0 if unset.
	DialTimeout time.Duration
	// RequestTimeout is request.timeout.ms, or 0 if unset.
	RequestTimeout time.Duration
	// MaxPartitionBytes is max.partition.fetch.bytes. It is 0 if unset, which a kgo client
	// cannot tell from its default.
	MaxPartitionBytes int32
	// ReplicaFetchBytes is the brokers' replica.fetch.max.bytes, or 0 if unset.
	ReplicaFetchBytes int32

	Warnings []string  // insecure or suspicious settings
	Ignored  []Ignored // properties that have no effect, by file

	options []kgo.Opt
	tls     clientTLS
	login   func(context.Context) error // nil if the credentials are in the properties
	sources Sources
	inputs  inputs
}

// Ignored lists the properties in a file that have no effect, or not exactly the
// written one.
type Ignored struct {
	File     string
	Keys     []string // sorted; at most maxIgnoredKeys
	Omitted  int      // further lines without effect
	Adjusted []string // each a key and its actual effect
}

// maxIgnoredKeys limits the keys that the note about a file names.
const maxIgnoredKeys = 100

func (i Ignored) String() string {
	parts := i.Adjusted
	if len(i.Keys) > 0 {
		keys := strings.Join(i.Keys, ", ")
		if i.Omitted > 0 {
			keys += fmt.Sprintf(" and %d more", i.Omitted)
		}
		parts = append([]string{"ignoring unused properties: " + keys}, parts...)
	}
	return i.File + ": " + strings.Join(parts, "; ")
}

// DefaultDialTimeout applies if [Config.DialTimeout] is 0.
const DefaultDialTimeout = 5 * time.Second

// loginTimeout limits a request for a token or for AWS credentials.
const loginTimeout = 10 * time.Second

// LoginError is a failure to obtain the credentials for a broker. It contains no
// secret. It does not wrap its cause, which would pass for a broker's failure.
type LoginError struct{ Text, Hint string }

func (e *LoginError) Error() string { return e.Text }

// Login obtains the OAuth token or the AWS credentials, if any, ahead of the
// first connection, so that a slow provider does not pass for a slow broker.
func (c *Config) Login(ctx context.Context) error {
	if c.login == nil {
		return nil
	}
	return c.login(ctx)
}

// Options returns the kgo options for all settings except Brokers, Isolation and NoCommits.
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
	l.rejectUnsupported()
	malformed := l.count
	l.resolveReferences()
	l.checkLengths()
	if l.count > malformed {
		return // an unresolved value would cause misleading problems, and an overlong one is slow to check
	}
	l.configureBrokers()
	l.configureIdentity()
	l.configureIsolation()
	l.configureNumeric()
	l.configureGroup()
	l.checkConflicts()
	l.applySchemes()
	l.configureSecurity()
	l.explainValues()
}

// maxValueBytes limits a value that cannot hold inline PEM.
const maxValueBytes = 64 << 10

// pemProperties can hold inline PEM.
var pemProperties = []string{caPEM, httpsCAPEM, truststoreCertificates, certificatePEM, keyPEM, keystoreChain, keystoreKey, saslJaasConfig}

func (l *loader) checkLengths() {
	for name, s := range l.settings {
		if len(s.value) > maxValueBytes && !slices.Contains(pemProperties, name) {
			l.addProblem(s, "", "longer than %d KiB", maxValueBytes>>10)
		}
	}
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
	switch level := l.oneOf(s, "read_committed", "read_uncommitted"); {
	case s.file == "" || level != "read_uncommitted":
		l.config.Isolation = level
	case l.NeedsIsolation: // Kafka's sample consumer.properties has this line, so it shows no wish for aborted records
		l.config.warn("%s: ignoring %s=read_uncommitted; to print aborted records too, pass --isolation-level read_uncommitted", s.file, s.key)
	}
}
