package clientconf

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Canonical property names. See aliases for other spellings.
const (
	bootstrapServers = "bootstrap.servers"
	clientID         = "client.id"
	clientRack       = "client.rack"
	isolationLevel   = "isolation.level"

	securityProtocol = "security.protocol"
	saslMechanism    = "sasl.mechanism"
	saslUsername     = "sasl.username"
	saslPassword     = "sasl.password"
	saslJaasConfig   = "sasl.jaas.config"

	caLocation             = "ssl.ca.location"
	caPEM                  = "ssl.ca.pem"
	truststoreLocation     = "ssl.truststore.location"
	truststoreCertificates = "ssl.truststore.certificates"
	truststoreType         = "ssl.truststore.type"
	truststorePassword     = "ssl.truststore.password"

	certificateLocation = "ssl.certificate.location"
	certificatePEM      = "ssl.certificate.pem"
	keyLocation         = "ssl.key.location"
	keyPEM              = "ssl.key.pem"
	keyPassword         = "ssl.key.password"
	keystoreLocation    = "ssl.keystore.location"
	keystoreChain       = "ssl.keystore.certificate.chain"
	keystoreKey         = "ssl.keystore.key"
	keystoreType        = "ssl.keystore.type"
	keystorePassword    = "ssl.keystore.password"

	certificateVerification = "enable.ssl.certificate.verification"
	endpointIdentification  = "ssl.endpoint.identification.algorithm"
	enabledProtocols        = "ssl.enabled.protocols"
)

// supportedProperties is the set of canonical names that have an effect.
var supportedProperties = func() map[string]bool {
	names := make(map[string]bool)
	for _, name := range []string{
		bootstrapServers, clientID, clientRack, isolationLevel,
		securityProtocol, saslMechanism, saslUsername, saslPassword, saslJaasConfig,
		caLocation, caPEM, truststoreLocation, truststoreCertificates, truststoreType, truststorePassword,
		certificateLocation, certificatePEM, keyLocation, keyPEM, keyPassword,
		keystoreLocation, keystoreChain, keystoreKey, keystoreType, keystorePassword,
		certificateVerification, endpointIdentification, enabledProtocols,
	} {
		names[name] = true
	}
	for _, t := range numericProperties {
		names[t.name] = true
	}
	return names
}()

// aliases maps librdkafka property names to their canonical Java equivalents.
var aliases = map[string]string{
	"metadata.broker.list":    bootstrapServers,
	"sasl.mechanisms":         saslMechanism,
	"fetch.wait.max.ms":       "fetch.max.wait.ms",
	"fetch.message.max.bytes": "max.partition.fetch.bytes",
	"socket.timeout.ms":       "request.timeout.ms",
}

// secretProperties lists the properties whose values are confidential.
var secretProperties = []string{saslPassword, saslJaasConfig, keyPEM, keyPassword, keystoreKey, keystorePassword, truststorePassword}

// category determines how Load treats a property.
type category int

const (
	categoryUnknown category = iota
	categorySupported
	categoryIgnored     // has no effect; allowed in files, which other clients may share
	categoryUnsupported // rejected, because ignoring it would drop behaviour that the user relies on
)

// classify returns the category of a property. It also returns the canonical
// name of a supported property, or the hint for an ignored or unsupported one.
func classify(key string) (k category, name, hint string) {
	if name, ok := aliases[key]; ok {
		key = name
	}
	if supportedProperties[key] {
		return categorySupported, key, ""
	}
	if hint, ok := unsupportedProperties[key]; ok {
		return categoryUnsupported, "", hint
	}
	if hint, ok := ignoredProperties[key]; ok {
		return categoryIgnored, "", hint
	}
	for _, p := range ignoredPrefixes {
		if strings.HasPrefix(key, p.prefix) && propertyNamePattern.MatchString(key) {
			return categoryIgnored, "", p.hint
		}
	}
	return categoryUnknown, "", ""
}

// propertyNamePattern matches unknown keys that are safe to quote. Base64 data
// and most strong passwords do not match.
var propertyNamePattern = regexp.MustCompile(`^[a-z][a-z0-9_-]{0,30}(\.[a-z][a-z0-9_-]{0,30}){1,7}$`)

// knownKey returns key if it is a known property, and "" otherwise.
func knownKey(key string) string {
	if k, _, _ := classify(key); k != categoryUnknown {
		return key
	}
	return ""
}

// quotableKey returns key if it is safe to quote in an error, and "" otherwise.
func quotableKey(key string) string {
	if propertyNamePattern.MatchString(key) {
		return key
	}
	return knownKey(key)
}

// knownNames returns the sorted candidates for spelling suggestions.
func knownNames() []string {
	names := slices.Collect(maps.Keys(supportedProperties))
	for _, more := range []map[string]string{aliases, unsupportedProperties, ignoredProperties} {
		names = slices.AppendSeq(names, maps.Keys(more))
	}
	slices.Sort(names)
	return names
}
