package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/recordfmt"
)

// helpTopics are the pages of "rcc help TOPIC". They are not cobra commands, so that
// "rcc TOPIC" is a usage error like any other unknown command.
var helpTopics = []struct{ name, summary, text string }{
	{"dialects", "harmless differences from Apache Kafka", dialectsHelp},
	{"exit-codes", "exit codes, their special cases, and signals", exitCodesHelp},
	{"formats", "the JSON and the text formats of records", recordfmt.Help},
	{"hanging", "when txn abort and txn commit write a marker", hangingHelp},
	{"inspecting", "how explain, count and timeline read a log", inspectingHelp},
	{"internal-topics", "which commands can make Kafka create a topic", internalTopicsHelp},
	{"limits", "input limits, fetch sizes, timeouts and quotas", limitsHelp},
	{"output", "stdout, stderr and the debug log", outputHelp},
	{"properties", "brokers, TLS, SASL and other client properties", propertiesHelp},
	{"syntax", "durations, rates and repeated flags", syntaxHelp},
	{"times", "the forms of @TIME, and which offset it selects", timesHelp},
}

const exitCodesHelp = `Exit codes:
  0    success
  1    error
  2    usage error
  3    findings: a failed check, blocked partition, high lag or corrupt data
  4    no verdict: the evidence is incomplete
  130  interrupted

lag, txn blocked, txn hanging and check give a verdict: 0 or 3. An unreachable
cluster, a rejected login, or a missing topic, partition, path or ACL prevents a
verdict, so these commands then exit with 4. Other commands exit with 1.

Special cases:
  - If an ACL is missing, txn list, describe and producers print the permitted
    results and exit with 4.
  - txn abort and commit exit with 4 if they connect but cannot inspect the
    partition, or refuse because the outcome is unknown.
  - If --from or @OFFSET is beyond the end of the log, a command that gives a
    verdict exits with 4, and any other with 0.
  - A corrupt batch gives 3. lag exits with 4, because its 3 means high lag.
  - consume exits with 3 if it has printed aborted records or skipped committed
    ones, and with 4 if a read with --until ends at a held partition.
  - A path that is not a Kafka log gives 4.
  - Until the cluster removes an unresponsive broker from its metadata, the
    lookup of a coordinator can fail, even if the coordinator is another broker.
    This affects lag, consume -g, and txn list, describe and terminate.

On SIGINT, SIGTERM or SIGHUP, rcc commits and cleans up before it exits. Under
nohup it ignores SIGHUP.`

const internalTopicsHelp = `Kafka creates an internal topic when a client first looks up a coordinator. On a
new cluster, these commands can therefore create one:
  __consumer_offsets   consume, lag and exporter, if -g names a group
  __transaction_state  txn describe, and txn terminate even in a dry run
  both                 check run, and demo with -b`

const outputHelp = `Data goes to stdout and everything else to stderr. Control characters in records
are escaped, unless -f writes to a file or pipe.

-q omits notes and progress. -v prints a debug log of the Kafka client, but
"rcc -v" without a command prints the version.`

const propertiesHelp = `-F reads client properties from a file, like kcat -F or Java's --command-config,
and -X sets one. Both accept librdkafka and Java names. -b overrides -X, which
overrides -F, which overrides RCC_BROKERS. Keep secrets in a file with mode
0600, because other users can see command lines.

A file may be in UTF-8, ISO-8859-1, or UTF-16 with a byte order mark. Quotes and
a trailing # comment are part of the value, and -X values are literal. A file's
keys decide what a backslash means. Each example is the password ab\tcd:
  - kcat's file has a librdkafka key such as sasl.password, and only key=value
    lines that kcat reads. A backslash is literal, except in \: and \=. Write
    sasl.password=ab\tcd.
  - Java's file has a Java key such as sasl.jaas.config or
    ssl.truststore.location, and no librdkafka key. It reads as in
    java.util.Properties, and JAAS strings are unescaped once more. Write
    password="ab\\\\tcd", and C:/certs/ca.pem for C:\certs\ca.pem.
  - Any other file has Java's escapes and line continuation, and any other
    backslash is literal. Write sasl.password = ab\\tcd, with the spaces.

Inline PEM may use \n for line breaks. An address may have a scheme such as
SASL_SSL://, which sets security.protocol if that is unset. Kafka's environment,
file and directory config providers work, with their parameters
allowlist.pattern and allowed.paths.

These apply with consume -g: session.timeout.ms, heartbeat.interval.ms,
max.poll.interval.ms, enable.auto.commit, auto.commit.interval.ms,
partition.assignment.strategy, group.protocol, group.remote.assignor and
group.instance.id. In place of group.id and auto.offset.reset, use -g and
--from.

Examples:
  rcc consume orders -b kafka-1:9093 -F client.properties
  rcc consume orders -F client.properties -X isolation.level=read_uncommitted
  rcc check -b kafka-1:9093 -F client.properties

  where client.properties contains:
    bootstrap.servers=kafka-1:9093,kafka-2:9093
    security.protocol=SASL_SSL
    ssl.ca.location=/etc/kafka/ca.pem
    sasl.mechanism=SCRAM-SHA-256
    sasl.username=alice
    sasl.password=...

If the brokers' replica.fetch.max.bytes was ever raised, pass its highest value
to lag and exporter, or they can take aborted records for committed ones.
consume needs it only if that many bytes can exceed a limit of its wait for a
marker. See docs/markers.md#omitted-transactions.

Unused and unknown keys are errors with -X. In a file:
  - An unused key, such as acks, gets a note.
  - A number outside franz-go's range gets the nearest value, and a note.
  - Credentials or stores that security.protocol does not use get a warning, or
    an error if the protocol is unset.
  - An unsupported key, such as ssl.crl.location, is an error, unless
    security.protocol is set and does not use it.
  - An unknown ssl.*, sasl.* or security.* key is an error.

Certificates:
  - A broker's hostname must match a DNS subject alternative name (SAN), or the
    common name if the certificate has none. The first label may have wildcards,
    as in kafka-*.example.com. An IP address must match an IP SAN.
  - Unlike Java, Go refuses a root that has expired or is not yet valid, a CA
    with an Ed448 key, and SHA-1 on a broker's certificate or an intermediate.
  - The handshake fails if Go cannot parse a certificate that the broker sends.

Stores and cipher suites:
  - Stores may be PEM, PKCS#12 or JKS, whatever their type says. PEM keys may be
    encrypted, and a JKS trust store needs no password.
  - Of several keys in a store, rcc presents the first that suits the broker's
    request. One password must decrypt them all. An unusable entry is skipped
    with a warning.
  - If one PKCS#12 file is both the key store and the trust store, rcc also
    trusts the CAs in the key's chain, which Java does not.
  - ssl.cipher.suites takes Java's names or an OpenSSL cipher list, and skips
    suites that Go lacks, such as DHE. A Java list without a TLS 1.3 suite
    disables TLS 1.3, and one with only such suites requires it. Go cannot
    restrict the suites within TLS 1.3, so rcc warns if the list tries to.`

const syntaxHelp = `Values of flags:
  choice    in upper or lower case, with - or _: read_committed, READ-COMMITTED
  integer   may have leading zeros
  duration  90s, 1d12h, 2w or "5 minutes"
  rate      a number of MB/s, or with a unit: 500kB/s, 20MiB/s

If you repeat a flag that takes a list, the lists are joined. A later -F or -X
overrides an earlier one. Any other flag must have the same value each time.

"rcc completion --help" explains how to set up shell completion.`

func helpTopicList() string {
	var b strings.Builder
	b.WriteString("# Help Topics")
	for _, topic := range helpTopics {
		fmt.Fprintf(&b, "\n  rcc help %-15s  %s", topic.name, topic.summary)
	}
	return b.String()
}

// newHelpCommand replaces cobra's help command, which prints the root help for
// an unknown command instead of failing.
func newHelpCommand(a *cli.App, root *cobra.Command) *cobra.Command {
	return &cobra.Command{
		Use:     "help [COMMAND | TOPIC]",
		Short:   "show help for a command or a help topic",
		Long:    "Show help for a command or a help topic.\n\n" + helpTopicList(),
		Example: "  rcc help txn blocked\n  rcc help exit-codes",
		RunE: func(_ *cobra.Command, args []string) error {
			var topics []string
			for _, topic := range helpTopics {
				if len(args) == 1 && args[0] == topic.name {
					return a.WriteOutput(func(w io.Writer) error {
						_, err := fmt.Fprintln(w, topic.text)
						return err
					})
				}
				topics = append(topics, topic.name)
			}
			cmd, rest, err := root.Find(args)
			if err != nil {
				return err
			}
			if len(rest) > 0 {
				return cli.UnknownCommand(root, rest[0], topics...)
			}
			return cmd.Help()
		},
	}
}

// addCompletionExamples gives examples to cobra's completion commands, which have none.
func addCompletionExamples(root *cobra.Command) {
	examples := map[string]string{
		"bash":       "  source <(rcc completion bash)",
		"fish":       "  rcc completion fish | source",
		"powershell": "  rcc completion powershell | Out-String | Invoke-Expression",
		"zsh":        "  source <(rcc completion zsh)",
	}
	completion, _, _ := root.Find([]string{"completion"}) // the caller has added it
	completion.Example = examples["bash"]
	for _, shell := range completion.Commands() {
		shell.Example = examples[shell.Name()]
	}
}
