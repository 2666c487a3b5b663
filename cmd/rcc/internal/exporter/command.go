// Package exporter implements rcc exporter, which serves the results of rcc lag and
// rcc txn blocked as Prometheus metrics.
//
// # Ages
//
// The exporter estimates the age of a group's next record from the LSOs of earlier collections, and dates
// older offsets with ListOffsets by timestamp. It fetches records only if:
//
//   - the committed offset, or the end of its described lag, has not moved since the previous collection;
//   - it first sees a partition that is quiet or nearly read;
//   - ListOffsets suggests an older record than the estimate; or
//   - the estimate falls, and the LSOs do not show that the group has caught up so far.
//
// A read that reaches --classify or --read-budget continues in the next collection. Its result is kept until
// the committed offset moves, even if compaction removes the record. Without a read, an estimate can be too
// low inside a burst of records, or drop when the group passes a timestamp in the future.
package exporter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/lag"
)

const help = `Serve the lag of consumer groups at read_committed, and the transactions that
block partitions, as Prometheus metrics on /metrics. The groups may use any
client. rcc only reads, and a scrape sends nothing to Kafka.

# Lag and health
Readable lag is an upper bound, and 0 if only markers and aborted records
remain. rcc reads records only at a committed offset that has stopped advancing, or to check a
doubtful age, and estimates the other ages from end offsets. A value that is not
known is absent. rcc keeps running through an outage, which shows in
rcc_exporter_unknown_rows, and exits with 0 on SIGTERM.

/-/healthy succeeds while rcc runs, and /-/ready while /metrics has data.

# Groups and topics
A pattern is a regular expression for a whole name. A group or topic that is
named with only letters, digits and ._- counts as unknown while it is missing.

With --group but no --topic, the rcc_partition metrics cover those groups'
topics and __consumer_offsets. --no-partition-labels sums counts, takes the
maximum of ages and omits rcc_group_committed_offset; the result is absent if
the value of any partition is unknown.

# Accuracy
If a commit is above the last stable offset, readable lag counts to the high
watermark. Without a commit or an assignment, readable lag is absent. For records written
before rcc started, an estimated age is usually within 10 % or 30 s, but its
error has no bound. rcc_group_readable_lag_error_seconds is +Inf for such an estimate. With --classify off, markers count as lag, so an idle group can trigger an
alert. DESCRIBE_CONFIGS on the topics lets rcc recognise that compaction has
removed a partition's last records.

# Log and reloads
rcc logs one problem of each collection, unless that repeats the last message,
and the first failed connection to a broker at once.

Before each collection, rcc rereads the -F files and the files that they name,
and reconnects if one has changed. If the new settings are invalid or rejected,
it logs why and keeps the previous ones. Restart it to change security.protocol,
the bootstrap servers, fetch sizes, the system's trust store, or values from -X,
the environment or a pipe. New certificates and users in --web.config.file apply
without a restart; turning TLS on or off needs one. That file protects every
path, so liveness and readiness checks need the password too. Replace it by
renaming, because no password is required while it is empty.

# Exit codes
  0  SIGTERM
  1  the first login or TLS handshake was rejected, or --listen is unavailable
  2  invalid flags, properties or --web.config.file`

const (
	defaultAddress    = "127.0.0.1:9476"
	defaultReadBudget = 16
	maxReadBudget     = 1e6
	minInterval       = 100 * time.Millisecond
	// httpTimeout bounds how long a slow client holds a connection.
	httpTimeout = time.Minute
	// shutdownTimeout is how long scrapes in progress may delay the exit.
	shutdownTimeout = 2 * time.Second
)

type options struct {
	version           string // of rcc
	listen            string
	web               webConfig
	interval, timeout time.Duration
	groups, topics    cli.Patterns
	excludedGroups    cli.Exclusion
	excludedTopics    cli.Exclusion
	classify          lag.Limit
	readBudget        float64 // MB per collection
	byTopic           bool
	assumeIDsVisible  bool
}

func (o *options) selectsGroup(name string) bool {
	return o.groups.Match(name) && o.excludedGroups.Keeps(name)
}

func (o *options) selectsTopic(name string) bool {
	return o.topics.Match(name) && o.excludedTopics.Keeps(name)
}

// NewCommand returns the rcc exporter command.
func NewCommand(a *cli.App) *cobra.Command {
	o := options{classify: lag.DefaultClassify}
	var groups, topics []string
	cmd := &cobra.Command{
		Use:   "exporter",
		Short: "serve lag and blocking transactions as Prometheus metrics",
		Long:  help,
		Example: `  rcc exporter -b kafka-1:9092
  rcc exporter --listen :9476 --group 'billing-.*' --no-partition-labels`,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) > 0 {
				return &cli.UsageError{Err: fmt.Errorf("unexpected argument %q", args[0]), Hint: "select with --group and --topic"}
			}
			if o.groups, err = cli.ParsePatterns("--group", groups); err != nil {
				return err
			}
			if o.topics, err = cli.ParsePatterns("--topic", topics); err != nil {
				return err
			}
			if err := cmp.Or(o.excludedGroups.Parse(o.groups.Names), o.excludedTopics.Parse(o.topics.Names)); err != nil {
				return err
			}
			if o.interval < minInterval || o.timeout <= 0 {
				return &cli.UsageError{Err: fmt.Errorf("--interval must be at least %s, and --timeout positive", minInterval)}
			}
			if !(o.readBudget > 0 && o.readBudget <= maxReadBudget) {
				return &cli.UsageError{Err: errors.New("--read-budget must be above 0 and at most 1000000"), Hint: "to read nothing, pass --classify off"}
			}
			o.version = cmd.Root().Version
			return run(cmd.Context(), a, o)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&o.listen, "listen", defaultAddress, "serve on `HOST:PORT`; a bare port is on loopback, and :PORT on all interfaces")
	flags.StringVar((*string)(&o.web), "web.config.file", "", "serve with the TLS and basic authentication in `FILE`, in the format of Prometheus's exporters")
	flags.DurationVar(&o.interval, "interval", 30*time.Second, "start a collection every `DURATION`")
	flags.DurationVar(&o.timeout, "timeout", time.Minute, "end a collection after `DURATION`, and count the rest as unknown")
	flags.StringArrayVarP(&groups, "group", "g", nil, "report only the groups that match `PATTERN`; may be repeated")
	flags.StringArrayVarP(&topics, "topic", "t", nil, "report only the topics that match `PATTERN`; may be repeated")
	o.excludedGroups.Register(flags, "group")
	o.excludedTopics.Register(flags, "topic")
	flags.Var(&o.classify, "classify", "search N offsets per partition for a deliverable record, and more in later collections")
	flags.Float64Var(&o.readBudget, "read-budget", defaultReadBudget, "read at most about `MB` of records per collection")
	flags.BoolVar(&o.byTopic, "no-partition-labels", false, "export one series per topic")
	flags.BoolVar(&o.assumeIDsVisible, "assume-all-ids-visible", false,
		"trust that you may describe every transactional ID; if not, running transactions look hanging")
	return cmd
}

// listenAddress completes a bare port.
func listenAddress(address string) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host = "127.0.0.1"
		port = address
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return "", &cli.UsageError{Err: fmt.Errorf("--listen %q: want HOST:PORT, :PORT or PORT", address)}
	}
	return net.JoinHostPort(host, port), nil
}

func run(ctx context.Context, a *cli.App, o options) error {
	address, err := listenAddress(o.listen)
	if err != nil {
		return err
	}
	scheme, err := o.web.check()
	if err != nil {
		return err
	}
	if err := a.LoadConfig(); err != nil {
		return err
	}
	seeds, err := a.Seeds()
	if err != nil {
		return err
	}
	if err := cli.ValidateSeeds(seeds); err != nil {
		return err
	}
	e, err := newExporter(a, o)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	a.Announce("serving %s://%s/metrics", scheme, listener.Addr())

	server := &http.Server{Handler: e.handler(), ReadTimeout: httpTimeout, WriteTimeout: httpTimeout}
	running, stop := context.WithCancelCause(ctx)
	go func() { stop(o.web.serve(a, server, listener)) }()
	err = e.run(running, seeds)
	if err == nil && ctx.Err() == nil {
		err = context.Cause(running)
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	if server.Shutdown(closing) != nil {
		err = errors.Join(err, server.Close())
	}
	return err
}
