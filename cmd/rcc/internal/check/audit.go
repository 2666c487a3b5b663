package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/txns"
)

const auditHelp = `Check the read_committed responses for the data that topics already hold.
The audit needs only READ on the topics. It creates nothing and joins no group.

# What is audited
The window is the range of offsets to audit: the whole log, or --from to --until.
The audit reads each partition's window from the leader at read_uncommitted, where the
markers give the outcome of every transaction. It then fetches the same offsets at
read_committed, from several start offsets, and compares the lists of aborted
transactions, the last stable offset (LSO) and the batches with those outcomes.
Reports hold no keys, values or headers.

The audit also probes each run of aborts for omitted transactions, a common fault of
Apache Kafka.

The window ends at the high watermark as of the start, unless --until sets an
earlier end. To find a transaction's marker, the audit may read further.

` + cli.TimeHelp + `

--all-topics audits every topic that you may read, apart from internal ones. The
summary counts the visible topics without READ, which do not change the exit
code. ACLs may hide others. It takes no TOPIC, -p or OFFSET.

# Replicas
With --replicas, the audit reads every in-sync replica, and compares their logs. That
finds faulty followers before they lead. docs/kafka-faults.md has the repairs.

--replicas needs Fetch v11. From the highest log start offset on, replicas must
agree on markers, the LSO and committed records. One may lack expired tombstones
and overwritten records, which the audit may read to the end of the log to
confirm. That is inconclusive on an uncompacted topic. If cleanup.policy is
unreadable, the audit assumes compaction, and says so.

# Cost
With its probes, the audit downloads about two to six times a large window from
each replica that it reads. It can be more for a small window, or on a broker
that ignores byte limits.

The audit buffers 1 MiB for each of the --parallel partitions, or up to 16 MiB
if network latency limits throughput. To stay at 1 MiB, pass -X
max.partition.fetch.bytes=1048576. With --replicas, that applies to each replica.

# Output
The text shows examples of the findings, and a row for each faulty replica with
the next command. -J and --report have all findings. A wrong response that the
replica does not repeat is a transient finding: it exits with 3, but needs no repair.

In JSON, all_topics.without_read names the topics without READ. A partition has
its leader as of the audit's end, its healthy passed_replicas, and unprobed_from
if the probes have run out. Its transient_findings have one example for each
broker and rule. They are not in findings, and their replica has still passed.

# Rules, which "rcc check about" explains
  U3               an aborted batch is delivered
  U13              a committed batch is absent or dropped
  U5, U6           an aborted transaction is listed twice or at read_uncommitted
  U1, U2b          the LSO or the data passes the high watermark or an open
                   transaction
  L-02             the LSO stays for 10 s where no transaction is open
  U7, U8, U9, U11  a batch is corrupt, or differs between the isolation levels
  AU1              a transaction's marker is missing
  AU2, AU3         replicas differ in a committed record or in the LSO

The order of the aborted transactions, and extra ones that do not affect
consumers, are ignored. The audit of a replica stops after 10 findings or at a
corrupt batch.

# Inconclusive results
A finding counts only if the leader epoch (before Kafka 2.4, the leader) and the
batch are unchanged; otherwise the range is read again. A range is inconclusive:
  - after 9 attempts without progress, or a minute of retriable errors or empty
    responses;
  - if retention deletes it during the partition's audit;
  - if the whole window stays held back for 5 s, or over half of it does and
    that part contains finished transactions;
  - after a rejected login, or for a missing topic, partition or ACL;
  - after 10,000 probes of one replica; continue with --from; or
  - with --replicas, if a replica is out of sync or refuses consumers, or if
    500,000 keys differ at once.

Two more results are inconclusive, because some brokers cause them by design:
the oldest transactions of an uncompacted topic have no markers, or the LSO is
at a missing offset that may be a fence. Grant DESCRIBE_CONFIGS, so that the
audit can read cleanup.policy. A failing, deleted or leaderless topic is
inconclusive too, and the others are still audited. So is a denied Fetch under
--all-topics, if the broker reports no permissions, as before Kafka 2.3.

# Limits
  - The probes assume that a follower fetches at most 10 MiB of a partition at
    once.
  - Behind a proxy that rebuilds batches, the audit compares single records.
  - The records of a batch that decompresses to more than 16 MiB are not
    decoded, which can make a comparison inconclusive.
  - Messages in formats v0 and v1 are skipped.
  - If records have older timestamps than their markers, --until @TIME adds a
    search from the first marker of that time.

# Exit codes, in order of precedence
  130  interrupted; the report is partial
  2    usage error
  3    a broker sent a wrong response
  4    no verdict for a part of the window, or nothing to check
  1    any other error
  0    passed`

// auditRules are the rules that only the audit applies.
var auditRules = []conformance.Invariant{
	{
		ID: "AU1", Name: "marker-kept",
		Requirement: "a replica that holds a transaction's records also holds its marker, once the producer's later batches or another replica show that it has ended",
		Consequence: "the producer's next marker decides instead, so every client may deliver aborted records, skip committed ones or stall",
	},
	{
		ID: "AU2", Name: "same-records",
		Requirement: "from the highest log start offset, replicas hold the same committed records, except for expired tombstones and records that a later committed one of their key replaces",
		Consequence: "consumers get different records, depending on the replica that serves them",
	},
	{
		ID: "AU3", Name: "same-lso",
		Requirement: "an in-sync replica's last stable offset reaches that of every other replica within 10 s",
		Consequence: "read_committed consumers stall when that replica serves them",
	},
}

// auditFlags holds the flags of rcc check audit.
type auditFlags struct {
	from, until *cli.BoundFlag
	partitions  cli.PartitionsFlag
	selection   cli.Selection // of the arguments and -p
	rate        float64
	parallel    int
	replicas    bool
	allTopics   bool
	reports     []string
}

func newAuditCommand(a *cli.App) *cobra.Command {
	f := &auditFlags{from: cli.FromFlag(), until: cli.UntilFlag()}
	f.from.Until = f.until
	f.until.Bound = cli.Bound{Kind: cli.AtHigh, Text: "hw"}
	cmd := &cobra.Command{
		Use:   "audit TOPIC[/PARTITION]... | --all-topics",
		Short: "check existing topics, with read access only",
		Long:  auditHelp,
		Example: `  rcc check audit orders -b kafka-1:9092
  rcc check audit --all-topics -b kafka-1:9092 --replicas
  rcc check audit orders payments -F client.properties \
    --from @-1h --rate 20 --report audit.md`,
		ValidArgsFunction: cobra.NoFileCompletions,
		Args:              func(_ *cobra.Command, args []string) error { return f.validate(args) },
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runAudit(cmd.Context(), a, f, cmd.Root().Version)
		},
	}
	flags := cmd.Flags()
	flags.VarP(f.from, "from", "o", "where the window starts")
	flags.VarP(f.until, "until", "e", "where the window ends, exclusive; never is not allowed")
	flags.VarP(&f.partitions, "partitions", "p", "audit only these partitions of each topic")
	flags.BoolVar(&f.allTopics, "all-topics", false, "audit every readable topic, apart from internal ones")
	flags.BoolVar(&f.replicas, "replicas", false, "audit every in-sync replica, and compare them")
	flags.Float64Var(&f.rate, "rate", 0, "limit reads to `MB/s` across all partitions")
	flags.IntVar(&f.parallel, "parallel", audit.DefaultParallel, "audit up to `N` partitions concurrently")
	flags.StringArrayVar(&f.reports, "report", nil, "also write the report to `FILE` (.json or .md); may be repeated")
	return cmd
}

func (f *auditFlags) validate(topics []string) (err error) {
	if err := f.validateTopics(topics); err != nil {
		return err
	}
	switch {
	case f.until.Kind == cli.Never:
		return &cli.UsageError{Err: errors.New("an audit needs an end"), Hint: "use --until hw, stable, OFFSET or @TIME"}
	case f.parallel < 1:
		return &cli.UsageError{Err: fmt.Errorf("--parallel %d: must be at least 1", f.parallel)}
	}
	for _, file := range f.reports {
		if err := validateReportPath(file, checkreport.ValidateAuditName); err != nil {
			return err
		}
	}
	f.selection, err = cli.ParseSelection(topics, f.partitions.List)
	return cmp.Or(cli.ValidateBounds(f.from.Bound, f.until.Bound), err)
}

func runAudit(ctx context.Context, a *cli.App, f *auditFlags, version string) error {
	throttle, err := cli.NewThrottle(f.rate)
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
	client, err := a.Dial(ctx, seeds, a.ClientOptions("audit", seeds))
	if _, usage := errors.AsType[*cli.UsageError](err); usage {
		return err
	} else if err != nil {
		return &cli.UndecidedError{Err: err}
	}
	defer client.Close()

	began := time.Now()
	topics, scope, err := f.topics(ctx, client)
	if err != nil {
		return err
	}
	subject := strings.Join(topics, ", ")
	if f.allTopics {
		subject = cli.Plural(int64(len(topics)), "topic")
	}
	leaders := &leader.Client{Kgo: client, RetryTimeout: cli.RequestTimeout, Throttle: throttle, MaxPartitionBytes: a.Config.MaxPartitionBytes}
	windows, unreadable := f.windows(ctx, leaders, topics)
	var total int64
	for _, w := range windows {
		total += w.Until - w.From
	}
	a.Announce("auditing %s at both isolation levels: %s in %s", subject, cli.Plural(total, "offset"), cli.Plural(int64(len(windows)), "partition"))
	a.NoteTimes(f.from.Bound, f.until.Bound)

	progress := &auditProgress{app: a, total: total}
	stopProgress := progress.start(ctx, f.allTopics)
	results := audit.Run(ctx, client, windows, audit.Options{
		Parallel:          f.parallel,
		Replicas:          f.replicas,
		Timeout:           max(audit.DefaultTimeout, cli.Timeout(client)),
		MaxPartitionBytes: a.Config.MaxPartitionBytes,
		IsFatal:           cli.IsSASLError,
		OnResponse:        func(ctx context.Context, bytes int) { _ = throttle.Wait(ctx, bytes) }, // the next request sees the end of ctx
		OnProgress:        progress.add,
		OnStall:           progress.stall,
	})
	stopProgress()

	report := checkreport.NewAudit(scope, append(results, unreadable...), began, version, ctx.Err() != nil)
	err = publish(a, report, f.reports, false)
	if topics := report.HeldBackTopics(); len(topics) > 0 {
		if f.allTopics {
			topics = nil // there may be hundreds, and the default is every topic
		}
		a.Infof("to find the open transactions, run: %s", txns.Command("blocked", topics, a.ConnectionFlags()...))
	}
	return report.Err(a, err)
}

// windows resolves the bounds for every selected partition. It returns a result for
// each topic or partition whose offsets are unavailable.
func (f *auditFlags) windows(ctx context.Context, leaders *leader.Client, topics []string) (windows []audit.Window, unreadable []audit.Result) {
	skip := func(topic string, partition int32, err error) {
		unreadable = append(unreadable, audit.Result{
			Window: audit.Window{Topic: topic, Partition: partition}, Verdict: audit.Inconclusive, Undecided: []string{cli.OneLine(err.Error())},
		})
	}
	described := leaders.Describe(ctx, topics...)
	var selected []*leader.Partition
	for _, name := range topics {
		topic, listed := described[name], f.selection.Partitions[name]
		missing := slices.IndexFunc(listed, func(p int32) bool { return topic.Partition(p) == nil })
		if topic.Err != nil {
			skip(name, checkreport.WholeTopic, topic.Err)
		} else if missing >= 0 {
			skip(name, listed[missing], fmt.Errorf("the topic has partitions 0 to %d", len(topic.Partitions)-1))
		}
		for _, p := range topic.Partitions {
			if f.selection.Includes(name, p.Index) {
				selected = append(selected, p)
			}
		}
	}
	leaders.LoadOffsets(ctx, selected)
	// The start may be a marker, so that the audit of an outage covers what was written then, however old its timestamps are.
	fromTimes, untilTimes := leaders.OffsetsAt(ctx, selected, f.from.Bound), leaders.RecordsAt(ctx, selected, f.until.Bound)
	for _, p := range selected {
		if p.Err != nil {
			skip(p.Topic, p.Index, p.Err)
			continue
		}
		from, until := resolveBound(p, f.from.Bound, fromTimes[p]), resolveBound(p, f.until.Bound, untilTimes[p])
		windows = append(windows, audit.Window{Topic: p.Topic, Partition: p.Index, From: from, Until: max(from, until)})
	}
	return windows, unreadable
}

// resolveBound returns the offset of a bound, limited to the log.
func resolveBound(p *leader.Partition, b cli.Bound, atTime int64) int64 {
	offset := b.Offset(cli.LogOffsets{Start: p.LogStart, LSO: p.LSO, HW: p.HW, End: p.LSO}, atTime)
	return min(max(offset, p.LogStart), p.HW)
}
