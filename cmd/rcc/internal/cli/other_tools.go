package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagAliases maps the flags of Kafka's tools and rpk to rcc's flags of the same meaning.
var flagAliases = map[string]string{
	"bootstrap-server": "brokers", "broker-list": "brokers",
	"consumer.config": "properties", "command-config": "properties",
	"consumer-property": "property", "command-property": "property",
	"offset": "from", "partition": "partitions", "max-messages": "count", "num": "count",
	"print-control-records": "markers", "transactionalId": "transactional-id",
}

// FlagAlias is a pflag normalization function. An alias applies only to commands
// that have its target, because rcc txn has a --partition of its own.
func FlagAlias(flags *pflag.FlagSet, name string) pflag.NormalizedName {
	if target, ok := flagAliases[name]; ok && flags.Lookup(target) != nil {
		name = target
	}
	return pflag.NormalizedName(name)
}

// FormatHint names rcc's way to choose the printed fields.
const FormatHint = `choose the fields with -f, such as -f '%p %o %k %v\n', or use -J`

const (
	consumeHint   = "use the consume command: rcc consume TOPIC..."
	partitionHint = "select a partition with TOPIC/PARTITION"
)

// flagHints has advice for the flags of Kafka's tools, rpk, kcat and kafkactl that have no
// alias. The first row that matches the flag and the start of the command applies.
var flagHints = []struct{ command, flags, hint string }{
	{"rcc consume", "-C", "remove -C; rcc consume always consumes"},
	{"rcc consume", "-c", "use -n to limit the number of records"},
	{"rcc consume", "--tail", "use --last N for the last N records of each partition"},
	{"rcc consume", "--timeout-ms", "to exit at the end, use --until stable or --until hw"},
	{"rcc consume", "--read-committed", "remove it; read_committed is the default"},
	{"rcc consume", "-r --regex --include --whitelist", "patterns are not supported; list the topics as arguments"},
	{"rcc consume", "-D -K -O -Z --formatter --formatter-config --formatter-property --meta-only", FormatHint},
	{"rcc consume", "-s --key-deserializer --value-deserializer --use-schema-registry", `rcc has no deserializers; -f can print binary data, as in '%v{hex}\n' or '%v{unpack[>q]}\n'`},
	{"rcc consume", "--pretty-print", "use -J, and pipe the output to jq"},
	{"rcc consume", "-u", "remove -u; rcc writes its output after every poll"},
	{"rcc consume", "-E --skip-message-on-error", "remove it; rcc retries retriable errors and never skips a record"},
	{"rcc consume", "--enable-systest-events", "use -v for a debug log"},
	{"rcc consume", "--rack", "use -X client.rack=RACK"},
	{"rcc consume", "--balancer", "use -X partition.assignment.strategy=NAME"},
	{"rcc consume", "--fetch-max-bytes", "use -X fetch.max.bytes=BYTES"},
	{"rcc consume", "--fetch-max-wait", "use -X fetch.max.wait.ms=MILLISECONDS"},
	{"rcc lag", "--describe --offsets --all-groups --all-topics", "remove it; use rcc lag -g GROUP, or rcc lag TOPIC... for all groups of the topics"},
	{"rcc txn", "--broker-id", "remove it; rcc txn queries every broker"},
	{"rcc txn abort", "--producer-id --producer-epoch --coordinator-epoch", "rcc looks these up: rcc txn abort TOPIC/PARTITION@START"},
	{"rcc segment", "--files", "pass the files as arguments"},
	{"rcc segment", "--print-data-log --deep-iteration", "rcc segment read prints records, and rcc segment dump prints batches"},
	{"rcc explain", "-t -p -o --topic --partition --offset", "use one argument: rcc explain TOPIC/PARTITION@OFFSET"},
	{"rcc check audit", "-t --topic", "pass topics as arguments: rcc check audit TOPIC..."},
	{"rcc count", "-p --partition --partitions", partitionHint},
	{"rcc timeline", "-p --partition --partitions", partitionHint},
	{"rcc lag", "-p --partition --partitions", partitionHint},
	{"rcc txn", "-p --partition --partitions", partitionHint},
	{"rcc", "-C", consumeHint},
	{"rcc", "-G", "use -g for the group: rcc consume TOPIC... -g GROUP"},
	{"rcc", "-t --topic", "pass topics as arguments, as in: rcc consume TOPIC..."},
	{"rcc", "-f --format", "for JSON, use -J; rcc consume and rcc segment read also take -f FORMAT"},
	{"rcc", "-P -H -k -l -z", "rcc does not produce records"},
	{"rcc", "-M", "rcc has no mock cluster; rcc demo and rcc check run --local kfake start their own"},
	{"rcc", "-L", "rcc does not list metadata; rcc count TOPIC shows a topic's partitions and offsets"},
	{"rcc", "-Q", `to find the offset at a time: rcc consume TOPIC -p PARTITION --from @TIME -n 1 -f '%o\n'`},
	{"rcc", "-d --debug", "use -v for a debug log"},
	{"rcc", "-V", "use rcc --version"},
	{"rcc", "-m", "set the connection timeout with -X socket.connection.setup.timeout.ms=MILLISECONDS"},
	{"rcc", "--config --profile", "use -F FILE for a file of Java or librdkafka client properties"},
	{"rcc", "--user --password --sasl-mechanism", "put security.protocol, sasl.mechanism, sasl.username and sasl.password in a file, and use -F FILE"},
	{"rcc", "--tls-enabled --tls-truststore --tls-cert --tls-key", "set security.protocol, ssl.ca.location, ssl.certificate.location and ssl.key.location with -F or -X"},
	{"rcc", "--zookeeper", "use -b HOST:PORT with the address of a broker"},
}

// flagHint returns advice for an unknown flag, given with its dashes, or "".
func flagHint(cmd *cobra.Command, flag string) string {
	for _, row := range flagHints {
		if strings.HasPrefix(cmd.CommandPath(), row.command) && slices.Contains(strings.Fields(row.flags), flag) {
			return row.hint
		}
	}
	// kcat takes its mode anywhere among the flags, and defaults to consuming.
	if !cmd.HasParent() && slices.Contains(strings.Fields("-c -D -e -E -K -o -O -p -r -s -u -Z"), flag) {
		return consumeHint
	}
	return ""
}

// nestedCommand returns the path of the command named word two levels below cmd, or
// "". kafka-transactions.sh has the commands of rcc txn at its top level.
func nestedCommand(cmd *cobra.Command, word string) string {
	var paths []string
	for _, group := range cmd.Commands() {
		for _, sub := range group.Commands() {
			if sub.Name() == word || sub.HasAlias(word) {
				paths = append(paths, sub.CommandPath())
			}
		}
	}
	return strings.Join(paths, " or ")
}
