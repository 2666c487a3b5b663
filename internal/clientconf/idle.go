package clientconf

import "strings"

// Hints for properties that have no effect.
const (
	hintGroup       = "set the consumer group with -g GROUP"
	hintOffsetReset = "set the start position with --from start, end, OFFSET, -N or @TIME"
	hintCommit      = "offsets of printed records are committed only with -g"
	hintProducer    = "remove this producer setting"
	hintSerializer  = "records are not deserialized; set the output format with -f or --output"
	hintLogging     = "client logging is not configurable; use -q to reduce stderr output"
	hintRemove      = "remove the property"
)

// ignoredProperties maps each librdkafka or Java client property that has no
// effect here to a hint.
var ignoredProperties = func() map[string]string {
	names := make(map[string]string)
	for hint, list := range map[string]string{
		hintGroup:       `group.id`,
		hintOffsetReset: `auto.offset.reset`,
		hintCommit: `enable.auto.commit auto.commit.enable auto.commit.interval.ms enable.auto.offset.store
			offset.store.method offset.store.path offset.store.sync.interval.ms`,
		hintProducer: `acks request.required.acks batch.size batch.num.messages linger.ms compression.type compression.codec
			compression.level buffer.memory retries message.send.max.retries max.in.flight.requests.per.connection
			max.in.flight enable.idempotence enable.gapless.guarantee transactional.id transaction.timeout.ms
			delivery.timeout.ms message.timeout.ms max.block.ms max.request.size message.max.bytes message.copy.max.bytes
			partitioner sticky.partitioning.linger.ms delivery.report.only.error dr_cb dr_msg_cb`,
		hintSerializer: `key.serializer value.serializer key.deserializer value.deserializer specific.avro.reader`,
		hintLogging:    `debug log_level log_cb error_cb stats_cb enabled_events`,
		hintRemove: `group.instance.id group.protocol group.protocol.type group.remote.assignor
			session.timeout.ms heartbeat.interval.ms coordinator.query.interval.ms max.poll.interval.ms max.poll.records
			partition.assignment.strategy default.api.timeout.ms exclude.internal.topics allow.auto.create.topics
			check.crcs enable.partition.eof consume.callback.max.messages client.dns.lookup client.software.name
			client.software.version broker.address.ttl broker.address.family broker.version.fallback max.poll.wait.ms
			retry.backoff.ms retry.backoff.max.ms reconnect.backoff.ms reconnect.backoff.max.ms reconnect.backoff.jitter.ms
			send.buffer.bytes receive.buffer.bytes socket.connection.setup.timeout.max.ms builtin.features
			metadata.request.timeout.ms internal.termination.signal interceptor.classes metric.reporters
			auto.include.jmx.reporter enable.metrics.push config.providers opaque plugin.library.paths
			ssl.protocol ssl.provider ssl.keymanager.algorithm ssl.trustmanager.algorithm ssl.secure.random.implementation
			ssl.engine.location security.providers enable.sasl.oauthbearer.unsecure.jwt`,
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
	{"config.providers.", hintRemove},
	{"sasl.kerberos.", hintRemove}, // safe to ignore: sasl.mechanism=GSSAPI is rejected
	{"sasl.oauthbearer.", hintRemove},
	{"sasl.login.refresh.", hintRemove},
	{"sasl.login.retry.", hintRemove},
	{"sasl.login.connect.", hintRemove},
	{"sasl.login.read.", hintRemove},
}

// unsupportedProperties maps each unsupported security or credential property to
// a hint.
var unsupportedProperties = map[string]string{
	"sasl.client.callback.handler.class": "Java classes cannot be loaded; PLAIN and SCRAM are built in",
	"sasl.login.callback.handler.class":  "Java classes cannot be loaded; PLAIN and SCRAM are built in",
	"sasl.login.class":                   "Java classes cannot be loaded; PLAIN and SCRAM are built in",
	"ssl.engine.factory.class":           "Java classes cannot be loaded",
	"ssl.cipher.suites":                  "Go's default cipher suites are used; set ssl.enabled.protocols to require TLSv1.3",
	"ssl.curves.list":                    "Go's default curves are used",
	"ssl.sigalgs.list":                   "Go's default signature algorithms are used",
	"ssl.crl.location":                   "certificate revocation lists are not checked",
	"ssl.engine.id":                      "keys in OpenSSL engines cannot be used",
	"ssl.providers":                      "keys in OpenSSL providers cannot be used",
	"ssl.ca.certificate.stores":          "the system trust store is used unless ssl.ca.location is set",
}
