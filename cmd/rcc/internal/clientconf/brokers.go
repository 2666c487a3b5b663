package clientconf

import (
	"cmp"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// schemePattern matches an address that starts with a security protocol or a
// listener name.
var schemePattern = regexp.MustCompile(`^([A-Za-z][\w+.-]{0,40})://(.*?)/?$`)

// cutScheme splits an address into its scheme, in upper case, and the rest. An
// HTTP URL is left whole, because it is not the address of a broker.
func cutScheme(address string) (scheme, rest string) {
	parts := schemePattern.FindStringSubmatch(address)
	if parts == nil || strings.EqualFold(parts[1], "http") || strings.EqualFold(parts[1], "https") {
		return "", address
	}
	return normalize(parts[1]), parts[2]
}

// SplitAddresses splits lists of bootstrap addresses at commas and whitespace
// and removes schemes such as SASL_SSL://, which [Load] checks.
func SplitAddresses(lists ...string) []string {
	addresses := splitList(strings.Join(lists, ","))
	for i, address := range addresses {
		_, addresses[i] = cutScheme(address)
	}
	return addresses
}

func (l *loader) configureBrokers() {
	s, _ := l.get(bootstrapServers)
	l.config.Brokers = SplitAddresses(s.value)
	if s.file != "" && len(l.Brokers) > 0 {
		return // overridden, so it may be a template's placeholder
	}
	for _, address := range l.config.Brokers {
		if problem, hint := CheckAddress(address); problem != "" {
			l.addProblem(s, hint, "%s", problem)
			return
		}
	}
}

// applySchemes checks the schemes of the bootstrap addresses in use against
// security.protocol. If that is unset, a scheme that names a protocol sets it.
func (l *loader) applySchemes() {
	_, explicit := l.get(securityProtocol)
	origin, ok := l.get(bootstrapServers)
	override := strings.Join(l.Brokers, ",")
	// Plain addresses that override bootstrap.servers keep the protocol of its scheme.
	overridesScheme := strings.Contains(override, "://") || explicit && override != ""
	if !ok || overridesScheme {
		origin = setting{file: "broker address", value: cmp.Or(override, l.DefaultBrokers)}
	}
	var schemes []string
	for _, address := range splitList(origin.value) {
		if scheme, _ := cutScheme(address); scheme != "" && !slices.Contains(schemes, scheme) {
			schemes = append(schemes, scheme)
		}
	}
	for _, scheme := range schemes {
		if _, ok := l.get(securityProtocol); !ok && slices.Contains(protocols, scheme) {
			origin.value = scheme
			l.settings[securityProtocol] = origin
		}
	}
	protocol := cmp.Or(normalize(l.value(securityProtocol)), "PLAINTEXT")
	for _, scheme := range schemes {
		other := slices.Contains(protocols, scheme) && scheme != protocol
		switch {
		case !slices.Contains(protocols, protocol): // reported by configureSecurity
		case other && !explicit:
			l.addProblem(origin, "use one scheme", "the schemes %s:// and %s:// contradict each other", protocol, scheme)
		case (strings.Contains(scheme, "SSL") || strings.Contains(scheme, "TLS")) && !strings.HasSuffix(protocol, "SSL"):
			l.addProblem(origin, "set security.protocol to SSL or SASL_SSL, or remove the scheme", "the scheme asks for TLS, but security.protocol is %s", protocol)
		case other:
			l.config.warn("the scheme %s:// is ignored: security.protocol is %s", scheme, protocol)
		}
	}
}

// maxAddressBytes exceeds the longest DNS name with a port.
const maxAddressBytes = 300

// CheckAddress validates an address from [SplitAddresses]. It returns an error
// message and an optional hint, or empty strings if the address is valid. Neither
// result quotes the address, which could be a URL that contains a password.
func CheckAddress(address string) (problem, hint string) {
	switch {
	case len(address) > maxAddressBytes:
	case strings.Contains(address, "@"):
		hint = "remove the credentials and set sasl.username and sasl.password instead"
	case strings.Contains(address, "://"):
		hint = "remove the URL scheme and set security.protocol instead"
	case strings.Contains(address, ";"):
		hint = "separate addresses with commas"
	case strings.ContainsAny(address, quotes):
		hint = "remove the quotes"
	case validAddress(address):
		return "", ""
	}
	return "want HOST:PORT,...", hint
}

// validAddress reports whether kgo accepts the address. The port is optional,
// but the host is not.
func validAddress(address string) bool {
	if strings.Trim(address, "0123456789") == "" || strings.ContainsAny(address, " \t/@#") || kgo.ValidateOpts(kgo.SeedBrokers(address)) != nil {
		return false
	}
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return !strings.HasSuffix(address, ":") // without a port, or IPv6 without brackets
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n > 0
}
