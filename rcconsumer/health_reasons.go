package rcconsumer

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/monitor"
)

// Reason is one thing that is not as it should be, in one or more places.
type Reason struct {
	Cause Cause
	Since time.Time     // of the place where it has lasted for longest
	Age   time.Duration // of Since, when Health was called
	Count int           // of the places: partitions, topics or brokers
	// Text says it in words, with the first places by name. It stays the same
	// while nothing changes, and holds no record data and no secret.
	Text string
}

// maxNamedResources is how many places a reason names; the rest is counted.
const maxNamedResources = 3

// resource is where something is amiss: a partition, a topic (partition -1), or
// whatever has a name of its own, which sorts in front of them.
type resource struct {
	name      string
	topic     string
	partition int32
}

func resourceOf(k partitionKey) resource { return resource{topic: k.topic, partition: k.partition} }

func (r resource) String() string {
	switch {
	case r.name != "" || r.topic == "":
		return r.name
	case r.partition < 0:
		return r.topic
	default:
		return fmt.Sprintf("%s/%d", r.topic, r.partition)
	}
}

func (r resource) compare(t resource) int {
	return cmp.Or(strings.Compare(r.name, t.name), strings.Compare(r.topic, t.topic), cmp.Compare(r.partition, t.partition))
}

// finding is one thing amiss in one place.
type finding struct {
	resource resource
	since    time.Time
	detail   string
}

// findings are what one look at a consumer has found.
type findings map[Cause][]finding

// add notes a finding. Of the same in the same place the older one counts.
func (fs findings) add(c Cause, at resource, since time.Time, detail string) {
	fs[c] = append(fs[c], finding{at, since, detail})
}

// addStreak notes what fails in a place, if it does.
func (fs findings) addStreak(fallback Cause, at resource, s monitor.Streak) {
	if s.Active() {
		fs.add(causeOf(s.Err, fallback), at, s.Since, summarize(s.Err))
	}
}

func (fs findings) has(causes ...Cause) bool {
	return slices.ContainsFunc(causes, func(c Cause) bool { return len(fs[c]) > 0 })
}

// reasons are the findings by cause, the gravest first.
func (fs findings) reasons(now time.Time) (all []Reason) {
	for _, c := range causeSummaries {
		if found := oldestPerResource(fs[c.cause]); len(found) > 0 {
			since := slices.MinFunc(found, func(a, b finding) int { return a.since.Compare(b.since) }).since
			all = append(all, Reason{
				Cause: c.cause, Since: since, Age: max(0, now.Sub(since)), Count: len(found), Text: reasonText(c.summary, found, since),
			})
		}
	}
	return all
}

func reasonText(summary string, found []finding, since time.Time) string {
	if list := listResources(found); list != "" {
		summary += ": " + list
	}
	return summary + "; since " + since.UTC().Format(time.RFC3339)
}

// oldestPerResource sorts by place and leaves one finding of each: the oldest.
func oldestPerResource(found []finding) []finding {
	slices.SortFunc(found, func(a, b finding) int {
		return cmp.Or(a.resource.compare(b.resource), a.since.Compare(b.since), strings.Compare(a.detail, b.detail))
	})
	return slices.CompactFunc(found, func(a, b finding) bool { return a.resource == b.resource })
}

// listResources names the first places. What is the same everywhere is said once.
func listResources(found []finding) string {
	named := found[:min(len(found), maxNamedResources)]
	same := !slices.ContainsFunc(found, func(g finding) bool { return g.detail != found[0].detail })
	parts := make([]string, 0, len(named))
	for _, g := range named {
		if same {
			parts = append(parts, g.resource.String())
		} else {
			parts = append(parts, withDetail(g.resource.String(), g.detail))
		}
	}
	text := strings.Join(parts, ", ")
	if more := len(found) - len(named); more > 0 {
		text = fmt.Sprintf("%s and %d more", text, more)
	}
	if same {
		text = withDetail(text, found[0].detail)
	}
	return text
}

// withDetail is a place, or several, and what there is to say about it.
func withDetail(name, detail string) string {
	switch {
	case detail == "":
		return name
	case name == "":
		return detail
	default:
		return name + " (" + detail + ")"
	}
}

func (fs findings) addDialFailures(failures []monitor.DialFailure) {
	for _, d := range failures {
		at := brokerResource(d.Broker.NodeID)
		if d.Broker.NodeID < 0 {
			at = resource{name: "seed broker " + net.JoinHostPort(d.Broker.Host, strconv.Itoa(int(d.Broker.Port)))}
		}
		fs.addStreak(CauseBroker, at, d.Streak)
	}
}

func brokerResource(id int32) resource { return resource{name: fmt.Sprintf("broker %d", id)} }

// causeSummaries are what a reason's text begins with, in the order of reasons.
var causeSummaries = []struct {
	cause   Cause
	summary string
}{
	{CauseClosed, "the consumer is closed"},
	{CauseLeftGroup, "the member has left its group"},
	{CausePollInterval, "nobody polls"},
	{CauseAuthentication, "authentication failed"}, // which makes brokers unreachable
	{CauseUnreachable, "no broker answers"},
	{CauseStarting, "starting"},
	{CauseMissingRight, "a right is missing"},
	{CauseBroker, "a broker cannot be reached"},
	{CauseLate, "answers are late"},
	{CauseMetadata, "metadata cannot be had"},
	{CauseTopic, "a topic or partition is not known"},
	{CauseLeader, "a leader is not known"},
	{CauseGroup, "the group does not work"},
	{CauseGroupOffsets, "the group's offsets cannot be had"},
	{CauseCommit, "commits fail"},
	{CauseListOffsets, "offsets cannot be listed"},
	{CauseFetch, "fetching fails"},
	{CauseUnreadable, "data cannot be read"},
	{CauseNoData, "the broker returns no records below the end offset; reads from tiered storage may be slow or over quota"},
	{CauseStopped, "a partition is stopped until SetOffsets"},
	{CauseNotPolled, "records wait for a poll"},
	{CauseBlocked, "blocked by an open transaction"},
}

// causeOf is what an error says by itself, otherwise what its place says.
func causeOf(err error, fallback Cause) Cause {
	switch {
	case isAuthorizationError(err):
		return CauseMissingRight
	case isAuthenticationError(err):
		return CauseAuthentication
	case hasErrorCode(err, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InconsistentTopicID, kerr.InvalidTopicException):
		return CauseTopic
	case hasErrorCode(err, kerr.LeaderNotAvailable, kerr.NotLeaderForPartition, kerr.UnknownLeaderEpoch, kerr.FencedLeaderEpoch, kerr.ReplicaNotAvailable):
		return CauseLeader
	case isUnreadable(err):
		return CauseUnreadable
	default:
		return fallback
	}
}

// summarize says what an error is in words that stay the same while it does, and
// that are known to hold no data and no secret: an error of somebody else's
// type, such as a login callback's, may hold anything.
func summarize(err error) string {
	var (
		kafka *kerr.Error
		opErr *net.OpError
		dns   *net.DNSError
	)
	switch {
	case errors.As(err, &kafka):
		return kafka.Message
	case isUnreadable(err):
		return summarizeUnreadable(err)
	case errors.As(err, &dns):
		return summarizeDNS(dns)
	case errors.As(err, &opErr) && opErr.Op == "remote error":
		return opErr.Error() // a TLS alert
	case errors.As(err, &opErr) && opErr.Addr != nil:
		return fmt.Sprintf("%s %s: %s", opErr.Op, opErr.Addr, summarizeCause(opErr))
	default:
		return summarizeCause(err)
	}
}

func summarizeDNS(err *net.DNSError) string {
	if err.IsNotFound {
		return "no such host: " + err.Name
	}
	return "host name cannot be resolved: " + err.Name
}

// summarizeCause leaves addresses out: a local port is another one each time.
func summarizeCause(err error) string {
	var (
		errno     syscall.Errno
		cert      *tls.CertificateVerificationError
		authority x509.UnknownAuthorityError
		record    tls.RecordHeaderError
		alert     tls.AlertError
		firstRead *kgo.ErrFirstReadEOF
		netErr    net.Error
	)
	switch {
	case errors.As(err, &firstRead):
		return "closed at once, as happens if one side speaks TLS or SASL and the other does not"
	case errors.As(err, &authority):
		return "certificate signed by unknown authority"
	case errors.As(err, &cert):
		return "certificate not valid"
	case errors.As(err, &record):
		return "the broker does not speak TLS"
	case errors.As(err, &alert):
		return alert.Error()
	case errors.As(err, &errno):
		return errno.Error()
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &netErr) && netErr.Timeout():
		return "timeout"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed):
		return "connection closed"
	default:
		return summarizeKnown(err)
	}
}

// summarizeKnown knows errors by their text that are not exported, and ours.
func summarizeKnown(err error) string {
	switch {
	case isTooLarge(err):
		return "an answer is larger than BrokerMaxReadBytes"
	case monitor.IsUnknownBroker(err):
		return "the broker is not in the cluster's metadata"
	case strings.Contains(err.Error(), "connection has died"):
		return "connection closed"
	}
	for _, known := range []error{errPartitionOmitted, errNegativeOffset, errDiverging, errNoCommittedOffset, errNoGroupOffset, monitor.ErrNoResponse} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	return "an error of another kind, which polls or the log tell"
}

func summarizeUnreadable(err error) string {
	var (
		batch    *BatchError
		progress *NoProgressError
		anomaly  *AnomalyError
	)
	switch {
	case errors.As(err, &batch):
		return fmt.Sprintf("batch at offset %d %s", batch.BaseOffset, summarizeBatch(err))
	case errors.As(err, &progress):
		return fmt.Sprintf("no complete batch at offset %d", progress.Offset)
	case errors.As(err, &anomaly):
		return fmt.Sprintf("offset %d: %s entry in the list of aborted transactions", anomaly.Anomaly.Offset, anomaly.Anomaly.Kind)
	default:
		return "the broker's version cannot carry the isolation level"
	}
}

func summarizeBatch(err error) string {
	if pass.IsTooLarge(err) {
		return "is too large"
	}
	return "is damaged or not supported"
}
