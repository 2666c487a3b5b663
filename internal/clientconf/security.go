package clientconf

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// configureSecurity sets up TLS and SASL according to security.protocol.
func (l *loader) configureSecurity() {
	protocol := "PLAINTEXT"
	if s, ok := l.get(securityProtocol); ok {
		if protocol = l.oneOf(s, "PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"); protocol == "" {
			return // the remaining checks need a valid protocol
		}
	}
	l.config.Protocol = protocol
	l.checkUnusedSecurity()
	if l.config.TLS() {
		l.configureTLS()
	}
	if l.config.SASL() {
		l.configureSASL()
	}
}

// checkUnusedSecurity reports TLS and SASL properties that security.protocol
// leaves unused. Ignoring them would make the connection less secure than the
// user expects.
func (l *loader) checkUnusedSecurity() {
	protocol := l.config.Protocol
	if !l.config.SASL() {
		for _, name := range []string{saslMechanism, saslUsername, saslPassword, saslJaasConfig} {
			if s, ok := l.get(name); ok {
				l.addProblem(s, "set security.protocol to SASL_SSL or SASL_PLAINTEXT", "has no effect with security.protocol %s", protocol)
			}
		}
	}
	if !l.config.TLS() {
		for _, name := range []string{
			caLocation, caPEM, truststoreLocation, truststoreCertificates, certificateLocation, certificatePEM,
			keyLocation, keyPEM, keystoreLocation, keystoreChain, keystoreKey,
		} {
			if s, ok := l.get(name); ok {
				l.addProblem(s, "set security.protocol to SSL or SASL_SSL", "has no effect with security.protocol %s", protocol)
			}
		}
	}
}

// credentials holds a SASL username and password.
type credentials struct {
	user, password string
	token          bool // whether user and password are a delegation token
}

func (l *loader) configureSASL() {
	mechanism, ok := l.mechanism()
	if !ok {
		return
	}
	c, ok := l.credentials(mechanism)
	if !ok {
		return
	}
	l.config.Mechanism, l.config.User = mechanism, c.user
	l.config.addOptions(kgo.SASL(c.toMechanism(mechanism)))
	if mechanism == "PLAIN" && !l.config.TLS() {
		l.config.warn("the password is sent unencrypted: %s is SASL_PLAINTEXT and %s is PLAIN", securityProtocol, saslMechanism)
	}
}

func (c credentials) toMechanism(mechanism string) sasl.Mechanism {
	switch mechanism {
	case "SCRAM-SHA-256":
		return scram.Auth{User: c.user, Pass: c.password, IsToken: c.token}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: c.user, Pass: c.password, IsToken: c.token}.AsSha512Mechanism()
	}
	return plain.Auth{User: c.user, Pass: c.password}.AsMechanism()
}

var unsupportedMechanisms = []string{"GSSAPI", "OAUTHBEARER", "AWS_MSK_IAM"}

func (l *loader) mechanism() (string, bool) {
	s, ok := l.get(saslMechanism)
	if !ok {
		l.addProblem(l.protocolSetting(), "set sasl.mechanism", "%s needs sasl.mechanism: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512", l.config.Protocol)
		return "", false
	}
	for _, other := range unsupportedMechanisms {
		if strings.EqualFold(s.value, other) {
			l.addProblem(s, "use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512, or a client certificate (security.protocol SSL)", "%s is not supported", other)
			return "", false
		}
	}
	mechanism := l.oneOf(s, "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
	return mechanism, mechanism != ""
}

// protocolSetting returns the security.protocol setting. Missing SASL properties
// are reported at its location.
func (l *loader) protocolSetting() setting {
	s, _ := l.get(securityProtocol)
	return s
}

// credentials reads sasl.jaas.config, or else sasl.username and sasl.password.
func (l *loader) credentials(mechanism string) (credentials, bool) {
	if s, ok := l.get(saslJaasConfig); ok {
		c, problem := parseJaas(s.value, mechanism)
		if problem != "" {
			l.addProblem(s, "", "%s", problem)
		}
		return c, problem == ""
	}
	user, hasUser := l.get(saslUsername)
	password, hasPassword := l.get(saslPassword)
	switch {
	case !hasUser && !hasPassword:
		l.addProblem(l.protocolSetting(), "", "%s needs sasl.username and sasl.password, or sasl.jaas.config", l.config.Protocol)
	case !hasUser:
		l.addProblem(password, "", "needs sasl.username")
	case !hasPassword:
		l.addProblem(user, "", "needs sasl.password")
	}
	l.warnLiteralSyntax(user)
	l.warnLiteralSyntax(password)
	return credentials{user: user.value, password: password.value}, hasUser && hasPassword
}

// warnLiteralSyntax warns about surrounding quotes or an inline comment. Other
// config formats strip these, but here they are part of the value.
func (l *loader) warnLiteralSyntax(s setting) {
	v := s.value
	switch {
	case len(v) > 1 && v[0] == v[len(v)-1] && strings.ContainsAny(v[:1], `"'`):
		l.config.warn("the quotes around the value of %s are treated as part of the value", s.key)
	case s.file != "" && (strings.Contains(v, " #") || strings.Contains(v, "\t#")):
		l.config.warn("the # in the value of %s does not start a comment; the value extends to the end of the line", s.key)
	}
}
