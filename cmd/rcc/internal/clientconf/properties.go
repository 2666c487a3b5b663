package clientconf

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Canonical property names. See aliases for other spellings.
const (
	bootstrapServers = "bootstrap.servers"
	clientID         = "client.id"
	clientRack       = "client.rack"
	isolationLevel   = "isolation.level"
	configProviders  = "config.providers"

	sessionTimeout     = "session.timeout.ms"
	heartbeatInterval  = "heartbeat.interval.ms"
	maxPollInterval    = "max.poll.interval.ms"
	autoCommit         = "enable.auto.commit"
	commitInterval     = "auto.commit.interval.ms"
	groupInstanceID    = "group.instance.id"
	groupProtocol      = "group.protocol"
	remoteAssignor     = "group.remote.assignor"
	assignmentStrategy = "partition.assignment.strategy"

	securityProtocol = "security.protocol"
	saslMechanism    = "sasl.mechanism"
	saslUsername     = "sasl.username"
	saslPassword     = "sasl.password"
	saslJaasConfig   = "sasl.jaas.config"
	clientHandler    = "sasl.client.callback.handler.class"
	loginHandler     = "sasl.login.callback.handler.class"

	oauthMethod       = "sasl.oauthbearer.method"
	oauthGrantType    = "sasl.oauthbearer.grant.type"
	oauthEndpoint     = "sasl.oauthbearer.token.endpoint.url"
	oauthClientID     = "sasl.oauthbearer.client.id"
	oauthClientSecret = "sasl.oauthbearer.client.secret"
	oauthScope        = "sasl.oauthbearer.scope"
	oauthExtensions   = "sasl.oauthbearer.extensions"
	oauthURLEncode    = "sasl.oauthbearer.header.urlencode"
	loginBackoff      = "sasl.login.retry.backoff.ms"
	loginBackoffMax   = "sasl.login.retry.backoff.max.ms"
	httpsCALocation   = "https.ca.location"
	httpsCAPEM        = "https.ca.pem"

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
	cipherSuites            = "ssl.cipher.suites"
)

// groupProperties apply only to a member of a consumer group, and
// oauthProperties only to OAUTHBEARER.
var (
	groupProperties = []string{
		sessionTimeout, heartbeatInterval, maxPollInterval, autoCommit, commitInterval, groupInstanceID, groupProtocol, remoteAssignor, assignmentStrategy,
	}
	oauthProperties = []string{
		oauthMethod, oauthGrantType, oauthEndpoint, oauthClientID, oauthClientSecret, oauthScope, oauthExtensions, oauthURLEncode,
		loginBackoff, loginBackoffMax, httpsCALocation, httpsCAPEM,
	}
)

// supportedProperties is the set of canonical names that have an effect.
var supportedProperties = func() map[string]bool {
	names := make(map[string]bool)
	for _, name := range slices.Concat(groupProperties, oauthProperties, []string{
		bootstrapServers, clientID, clientRack, isolationLevel, configProviders,
		securityProtocol, saslMechanism, saslUsername, saslPassword, saslJaasConfig, clientHandler, loginHandler,
		caLocation, caPEM, truststoreLocation, truststoreCertificates, truststoreType, truststorePassword,
		certificateLocation, certificatePEM, keyLocation, keyPEM, keyPassword,
		keystoreLocation, keystoreChain, keystoreKey, keystoreType, keystorePassword,
		certificateVerification, endpointIdentification, enabledProtocols, cipherSuites,
	}) {
		names[name] = true
	}
	for _, t := range numericProperties {
		names[t.name] = true
	}
	return names
}()

// aliases maps the second name of a property to its canonical name.
var aliases = map[string]string{
	"metadata.broker.list":    bootstrapServers,
	"auto.commit.enable":      autoCommit,
	"sasl.mechanisms":         saslMechanism,
	"fetch.wait.max.ms":       "fetch.max.wait.ms",
	"fetch.message.max.bytes": "max.partition.fetch.bytes",
	"socket.timeout.ms":       "request.timeout.ms",

	"sasl.oauthbearer.client.credentials.client.id":     oauthClientID,
	"sasl.oauthbearer.client.credentials.client.secret": oauthClientSecret,
}

// secretProperties lists the properties whose values are confidential.
var secretProperties = []string{saslPassword, oauthClientSecret, keyPEM, keyPassword, keystoreKey, keystorePassword, truststorePassword}

// category determines how Load treats a property.
type category int

const (
	categoryUnknown category = iota
	categorySupported
	categoryIgnored     // has no effect; allowed in files, which other clients may share
	categoryUnsupported // rejected, because ignoring it would drop behaviour that the user relies on
)

// maxKeyBytes limits the keys of config providers, which users choose and errors quote.
const maxKeyBytes = 256

// classify returns the category of a property. It also returns the canonical
// name of a supported property, or the hint for an ignored or unsupported one.
func classify(key string) (k category, name, hint string) {
	if name, ok := aliases[key]; ok {
		key = name
	}
	if supportedProperties[key] || strings.HasPrefix(key, configProviders+".") && len(key) <= maxKeyBytes {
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
var knownNames = sync.OnceValue(func() []string {
	names := slices.Collect(maps.Keys(supportedProperties))
	for _, more := range []map[string]string{aliases, unsupportedProperties, ignoredProperties} {
		names = slices.AppendSeq(names, maps.Keys(more))
	}
	slices.Sort(names)
	return names
})

// Hints for properties that have no effect.
const (
	hintGroup       = "set the consumer group with -g GROUP"
	hintOffsetReset = "set the start position with --from start, end, OFFSET, +N, -N or @TIME"
	hintCommit      = "offsets of printed records are committed only with -g"
	hintProducer    = "remove this producer setting"
	hintBroker      = "remove this broker setting"
	hintSerializer  = "records are not deserialized; set the output format with -f or --output"
	hintLogging     = "use -v for the debug log, or -q to reduce stderr output"
	hintOpenSSL     = "remove this OpenSSL setting; Go's TLS defaults apply"
	hintRemove      = "remove the property"
)

// ignoredProperties maps each librdkafka or Java client property that has no
// effect here to a hint.
var ignoredProperties = func() map[string]string {
	names := make(map[string]string)
	for hint, list := range map[string]string{
		hintGroup:       `group.id`,
		hintOffsetReset: `auto.offset.reset`,
		hintCommit:      `enable.auto.offset.store offset.store.method offset.store.path offset.store.sync.interval.ms`,
		hintProducer: `acks request.required.acks batch.size batch.num.messages linger.ms compression.type compression.codec
			compression.level buffer.memory retries message.send.max.retries max.in.flight.requests.per.connection
			max.in.flight enable.idempotence enable.gapless.guarantee transactional.id transaction.timeout.ms
			delivery.timeout.ms message.timeout.ms max.block.ms max.request.size message.max.bytes message.copy.max.bytes
			partitioner sticky.partitioning.linger.ms delivery.report.only.error dr_cb dr_msg_cb`,
		hintSerializer: `key.serializer value.serializer key.deserializer value.deserializer specific.avro.reader`,
		hintLogging:    `debug log_level log_cb error_cb stats_cb enabled_events`,
		hintRemove: `group.protocol.type coordinator.query.interval.ms max.poll.records
			default.api.timeout.ms exclude.internal.topics allow.auto.create.topics
			check.crcs enable.partition.eof consume.callback.max.messages client.dns.lookup client.software.name
			client.software.version broker.address.ttl broker.address.family broker.version.fallback max.poll.wait.ms
			retry.backoff.ms retry.backoff.max.ms reconnect.backoff.ms reconnect.backoff.max.ms reconnect.backoff.jitter.ms
			send.buffer.bytes receive.buffer.bytes socket.connection.setup.timeout.max.ms builtin.features
			metadata.max.idle.ms bootstrap.controllers
			metadata.request.timeout.ms internal.termination.signal interceptor.classes metric.reporters
			auto.include.jmx.reporter enable.metrics.push opaque plugin.library.paths
			ssl.protocol ssl.provider ssl.keymanager.algorithm ssl.trustmanager.algorithm ssl.secure.random.implementation
			ssl.engine.location security.providers enable.sasl.oauthbearer.unsecure.jwt
			sasl.oauthbearer.config sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.scope.claim.name
			sasl.oauthbearer.sub.claim.name sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.jwt.validator.class
			sasl.oauthbearer.metadata.authentication.type`,
		hintOpenSSL: `ssl.curves.list ssl.sigalgs.list ssl.providers`,
		hintBroker: `ssl.client.auth ssl.principal.mapping.rules ssl.allow.dn.changes ssl.allow.san.changes
			sasl.enabled.mechanisms sasl.mechanism.inter.broker.protocol sasl.mechanism.controller.protocol
			sasl.server.callback.handler.class sasl.server.max.receive.size security.inter.broker.protocol`,
	} {
		for name := range strings.FieldsSeq(list) {
			names[name] = hint
		}
	}
	return names
}()

// ignoredPrefixes lists the prefixes of further properties that have no effect.
var ignoredPrefixes = []struct{ prefix, hint string }{
	{"queue.buffering.", hintProducer},
	{"partitioner.", hintProducer},
	{"schema.registry.", hintSerializer},
	{"basic.auth.", hintSerializer},
	{"log.", hintLogging},
	{"statistics.", hintLogging},
	{"metrics.", hintLogging},
	{"topic.", hintRemove},
	{"queued.", hintRemove},
	{"fetch.queue.", hintRemove},
	{"fetch.error.", hintRemove},
	{"socket.", hintRemove},
	{"api.version.", hintRemove},
	{"metadata.recovery.", hintRemove},
	{"confluent.", hintRemove},
	{"sasl.kerberos.", hintRemove}, // safe to ignore: sasl.mechanism=GSSAPI is rejected
	{"sasl.oauthbearer.allow.", hintBroker},
	{"sasl.oauthbearer.expected.", hintBroker},
	{"sasl.oauthbearer.jwks.", hintBroker},
	{"sasl.oauthbearer.assertion.", hintRemove}, // safe to ignore: OAUTHBEARER needs a client secret
	{"sasl.login.refresh.", hintRemove},
	{"sasl.login.retry.", hintRemove},
	{"sasl.login.connect.", hintRemove},
	{"sasl.login.read.", hintRemove},
}

// unsupportedProperties maps each unsupported security or credential property to
// a hint.
var unsupportedProperties = map[string]string{
	"sasl.login.class":          "Java classes cannot be loaded",
	"ssl.engine.factory.class":  "Java classes cannot be loaded",
	"ssl.crl.location":          "certificate revocation lists are not checked",
	"ssl.engine.id":             "keys in OpenSSL engines cannot be used",
	"ssl.ca.certificate.stores": "the system trust store is used unless ssl.ca.location is set",
}
