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

	verification     = "enable.ssl.certificate.verification"
	nameCheck        = "ssl.endpoint.identification.algorithm"
	enabledProtocols = "ssl.enabled.protocols"
)

// supportedProperties is the set of canonical names that have an effect.
var used = func() map[string]bool {
	names := make(map[string]bool)
	for _, name := range []string{
		bootstrapServers, clientID, clientRack, isolationLevel,
		securityProtocol, saslMechanism, saslUsername, saslPassword, saslJaasConfig,
		caLocation, caPEM, truststoreLocation, truststoreCertificates, truststoreType, truststorePassword,
		certificateLocation, certificatePEM, keyLocation, keyPEM, keyPassword,
		keystoreLocation, keystoreChain, keystoreKey, keystoreType, keystorePassword,
		verification, nameCheck, enabledProtocols,
	} {
		names[name] = true
	}
	for _, t := range tunings {
		names[t.name] = true
	}
	return names
}()

// aliases maps librdkafka property names to their canonical Java equivalents.
var synonyms = map[string]string{
	"metadata.broker.list":    bootstrapServers,
	"sasl.mechanisms":         saslMechanism,
	"fetch.wait.max.ms":       "fetch.max.wait.ms",
	"fetch.message.max.bytes": "max.partition.fetch.bytes",
	"socket.timeout.ms":       "request.timeout.ms",
}

// secretProperties lists the properties whose values are confidential.
var secrets = []string{saslPassword, saslJaasConfig, keyPEM, keyPassword, keystoreKey, keystorePassword, truststorePassword}

// category determines how Load treats a property.
type kind int

const (
	unknown kind = iota
	effective
	idle    // has no effect; allowed in files, which other clients may share
	refused // rejected, because ignoring it would drop behaviour that the user relies on
)

// classify returns the category of a property. It also returns the canonical
// name of a supported property, or the hint for an ignored or unsupported one.
func classify(key string) (k kind, name, advice string) {
	if name, ok := synonyms[key]; ok {
		key = name
	}
	if used[key] {
		return effective, key, ""
	}
	if advice, ok := refusals[key]; ok {
		return refused, "", advice
	}
	if advice, ok := idleNames[key]; ok {
		return idle, "", advice
	}
	for _, p := range idlePrefixes {
		if strings.HasPrefix(key, p.prefix) && likeAName.MatchString(key) {
			return idle, "", p.advice
		}
	}
	return unknown, "", ""
}

// propertyNamePattern matches unknown keys that are safe to quote. Base64 data
// and most strong passwords do not match.
var likeAName = regexp.MustCompile(`^[a-z][a-z0-9_-]{0,30}(\.[a-z][a-z0-9_-]{0,30}){1,7}$`)

// knownKey returns key if it is a known property, and "" otherwise.
func knownKey(key string) string {
	if k, _, _ := classify(key); k != unknown {
		return key
	}
	return ""
}

// quotableKey returns key if it is safe to quote in an error, and "" otherwise.
func shownKey(key string) string {
	if likeAName.MatchString(key) {
		return key
	}
	return knownKey(key)
}

// knownNames returns the sorted candidates for spelling suggestions.
func knownNames() []string {
	names := slices.Collect(maps.Keys(used))
	for _, more := range []map[string]string{synonyms, refusals, idleNames} {
		names = slices.AppendSeq(names, maps.Keys(more))
	}
	slices.Sort(names)
	return names
}
