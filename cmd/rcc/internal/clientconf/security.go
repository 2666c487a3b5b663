package clientconf

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const (
	mechanismOAuth = "OAUTHBEARER"
	mechanismIAM   = "AWS_MSK_IAM"
)

var (
	protocols  = []string{"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"}
	mechanisms = []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", mechanismOAuth, mechanismIAM}
)

// configureSecurity sets up TLS and SASL according to security.protocol.
func (l *loader) configureSecurity() {
	protocol := "PLAINTEXT"
	if s, ok := l.get(securityProtocol); ok {
		protocol = l.oneOf(s, protocols...)
		if protocol == "" {
			return // the remaining checks need a valid protocol
		}
	}
	l.config.Protocol = protocol
	l.checkUnusedSecurity()
	if l.config.TLS() {
		l.config.tls = l.tlsConfig()
		l.config.addOptions(kgo.Dialer(l.config.tls.dialer(cmp.Or(l.config.DialTimeout, DefaultDialTimeout))))
	}
	if l.config.SASL() {
		l.configureSASL()
	}
}

// checkUnusedSecurity reports credentials and stores that security.protocol
// leaves unused, because the connection is less secure than they suggest. They
// are an error, unless they come from a file and the protocol is explicit.
func (l *loader) checkUnusedSecurity() {
	_, explicit := l.get(securityProtocol)
	problem := "has no effect with security.protocol " + l.config.Protocol
	var unused []string
	check := func(hint string, names ...string) {
		for _, name := range names {
			if s, ok := l.get(name); ok && explicit && s.file != "" {
				unused = append(unused, s.key)
			} else if ok {
				l.addProblem(s, hint, "%s", problem)
			}
		}
	}
	if !l.config.SASL() {
		const hint = "set security.protocol to SASL_SSL or SASL_PLAINTEXT"
		check(hint, saslUsername, saslPassword, saslJaasConfig)
		l.dropUnused(problem+"; "+hint, append([]string{saslMechanism, clientHandler, loginHandler}, oauthProperties...)...)
	}
	if !l.config.TLS() {
		const hint = "set security.protocol to SSL or SASL_SSL"
		check(hint, caLocation, caPEM, truststoreLocation, truststoreCertificates, certificateLocation, certificatePEM,
			keyLocation, keyPEM, keystoreLocation, keystoreChain, keystoreKey)
		l.dropUnused(problem+"; "+hint, cipherSuites)
	}
	if len(unused) > 0 {
		l.config.warn("security.protocol %s does not use %s", l.config.Protocol, strings.Join(unused, ", "))
	}
}

// unusedByProtocol reports whether s is a TLS or SASL property from a file, and an
// explicit security.protocol has no use for it.
func (l *loader) unusedByProtocol(s setting) bool {
	protocol := normalize(l.value(securityProtocol))
	if s.file == "" || !slices.Contains(protocols, protocol) {
		return false
	}
	unusedTLS := strings.HasPrefix(s.key, "ssl.") && !strings.HasSuffix(protocol, "SSL")
	unusedSASL := strings.HasPrefix(s.key, "sasl.") && !strings.HasPrefix(protocol, "SASL_")
	return unusedTLS || unusedSASL
}

func (l *loader) configureSASL() {
	mechanism := l.mechanism()
	if mechanism == "" {
		return
	}
	l.config.Mechanism = mechanism
	l.checkHandlers()
	var options jaasOptions
	if s, ok := l.get(saslJaasConfig); ok {
		var problem string
		options, problem = parseJaas(s.value, mechanism)
		if problem != "" {
			l.addProblem(s, "", "%s", problem)
			return
		}
	}
	problem, secret := "has no effect with sasl.mechanism "+mechanism, "token"
	if mechanism != mechanismOAuth {
		l.dropUnused(problem, oauthProperties...)
	}
	switch mechanism {
	case mechanismOAuth:
		l.dropUnused(problem, saslUsername, saslPassword)
		l.configureOAuth(options)
	case mechanismIAM:
		l.dropUnused(problem, saslUsername, saslPassword)
		l.configureIAM(options)
	default:
		secret = "password"
		if options == nil {
			options = l.userAndPassword()
		}
		l.config.User = options["username"]
		l.config.addOptions(kgo.SASL(passwordMechanism(mechanism, options)))
	}
	if !l.config.TLS() && !strings.HasPrefix(mechanism, "SCRAM") {
		l.config.warn("the %s is sent unencrypted: %s is SASL_PLAINTEXT and %s is %s", secret, securityProtocol, saslMechanism, mechanism)
	}
}

// passwordMechanism returns the PLAIN or SCRAM mechanism.
func passwordMechanism(mechanism string, options jaasOptions) sasl.Mechanism {
	auth := scram.Auth{User: options["username"], Pass: options["password"], IsToken: strings.EqualFold(options["tokenauth"], "true")}
	switch mechanism {
	case "SCRAM-SHA-256":
		return auth.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return auth.AsSha512Mechanism()
	}
	return plain.Auth{User: auth.User, Pass: auth.Pass}.AsMechanism()
}

// mechanism returns sasl.mechanism, or records a problem and returns "".
func (l *loader) mechanism() string {
	s, ok := l.get(saslMechanism)
	switch {
	case !ok:
		l.addProblem(l.protocolSetting(), "set it to one of "+strings.Join(mechanisms, ", "), "%s needs sasl.mechanism", l.config.Protocol)
	case normalize(s.value) == "GSSAPI":
		l.addProblem(s, "use "+strings.Join(mechanisms, ", ")+", or a client certificate (security.protocol SSL)", "GSSAPI is not supported")
	default:
		return l.oneOf(s, mechanisms...)
	}
	return ""
}

// builtinHandlers lists the Java callback handlers whose work is built in.
var builtinHandlers = []string{
	"SaslClientCallbackHandler", "OAuthBearerSaslClientCallbackHandler", "OAuthBearerLoginCallbackHandler",
	"JaasClientOauthLoginCallbackHandler", "IAMClientCallbackHandler",
}

func (l *loader) checkHandlers() {
	for _, name := range []string{clientHandler, loginHandler} {
		switch s, ok := l.get(name); {
		case !ok, slices.Contains(builtinHandlers, simpleName(s.value)):
		case simpleName(s.value) == "IAMOAuthBearerLoginCallbackHandler":
			l.addProblem(s, "use sasl.mechanism "+mechanismIAM+", which the same port accepts", "IAM over OAUTHBEARER is not supported")
		default:
			l.addProblem(s, "Java classes cannot be loaded; the handlers for OIDC and "+mechanismIAM+" are built in", "not supported")
		}
	}
}

// protocolSetting returns the security.protocol setting. Missing SASL properties
// are reported at its location.
func (l *loader) protocolSetting() setting {
	s, _ := l.get(securityProtocol)
	return s
}

// userAndPassword returns sasl.username and sasl.password as JAAS options.
func (l *loader) userAndPassword() jaasOptions {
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
	return jaasOptions{"username": user.value, "password": password.value}
}
