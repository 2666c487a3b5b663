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

// namedPlaces is how many places a reason names; the rest is counted.
const namedPlaces = 3

// spot is where something is amiss: a partition, a topic (partition -1), or
// whatever has a name of its own, which sorts in front of them.
type spot struct {
	own       string
	topic     string
	partition int32
}

func spotOf(k key) spot { return spot{topic: k.topic, partition: k.partition} }

func (s spot) String() string {
	switch {
	case s.own != "" || s.topic == "":
		return s.own
	case s.partition < 0:
		return s.topic
	default:
		return fmt.Sprintf("%s/%d", s.topic, s.partition)
	}
}

func (s spot) compare(t spot) int {
	return cmp.Or(strings.Compare(s.own, t.own), strings.Compare(s.topic, t.topic), cmp.Compare(s.partition, t.partition))
}

// finding is one thing amiss in one place.
type finding struct {
	at     spot
	since  time.Time
	detail string
}

// findings are what one look at a consumer has found.
type findings map[Cause][]finding

// add notes a finding. Of the same in the same place the older one counts.
func (f findings) add(c Cause, at spot, since time.Time, detail string) {
	f[c] = append(f[c], finding{at, since, detail})
}

// streak notes what fails in a place, if it does.
func (f findings) streak(otherwise Cause, at spot, s streak) {
	if s.on() {
		f.add(causeOf(s.err, otherwise), at, s.since, brief(s.err))
	}
}

func (f findings) has(causes ...Cause) bool {
	return slices.ContainsFunc(causes, func(c Cause) bool { return len(f[c]) > 0 })
}

// reasons are the findings by cause, the gravest first.
func (f findings) reasons(now time.Time) (all []Reason) {
	for _, c := range causeWords {
		if found := distinct(f[c.cause]); len(found) > 0 {
			since := slices.MinFunc(found, func(a, b finding) int { return a.since.Compare(b.since) }).since
			all = append(all, Reason{
				Cause: c.cause, Since: since, Age: max(0, now.Sub(since)), Count: len(found), Text: sentence(c.words, found, since),
			})
		}
	}
	return all
}

func sentence(words string, found []finding, since time.Time) string {
	if list := enumerate(found); list != "" {
		words += ": " + list
	}
	return words + "; since " + since.UTC().Format(time.RFC3339)
}

// distinct sorts by place and leaves one finding of each: the oldest.
func distinct(found []finding) []finding {
	slices.SortFunc(found, func(a, b finding) int {
		return cmp.Or(a.at.compare(b.at), a.since.Compare(b.since), strings.Compare(a.detail, b.detail))
	})
	return slices.CompactFunc(found, func(a, b finding) bool { return a.at == b.at })
}

// enumerate names the first places. What is the same everywhere is said once.
func enumerate(found []finding) string {
	named := found[:min(len(found), namedPlaces)]
	same := !slices.ContainsFunc(found, func(g finding) bool { return g.detail != found[0].detail })
	parts := make([]string, 0, len(named))
	for _, g := range named {
		if same {
			parts = append(parts, g.at.String())
		} else {
			parts = append(parts, detailed(g.at.String(), g.detail))
		}
	}
	text := strings.Join(parts, ", ")
	if more := len(found) - len(named); more > 0 {
		text = fmt.Sprintf("%s and %d more", text, more)
	}
	if same {
		text = detailed(text, found[0].detail)
	}
	return text
}

// detailed is a place, or several, and what there is to say about it.
func detailed(place, detail string) string {
	switch {
	case detail == "":
		return place
	case place == "":
		return detail
	default:
		return place + " (" + detail + ")"
	}
}

func (f findings) addDialFailures(failures []dialed) {
	for _, d := range failures {
		at := brokerSpot(d.meta.NodeID)
		if d.meta.NodeID < 0 {
			at = spot{own: "seed broker " + net.JoinHostPort(d.meta.Host, strconv.Itoa(int(d.meta.Port)))}
		}
		f.streak(CauseBroker, at, d.streak)
	}
}

func brokerSpot(id int32) spot { return spot{own: fmt.Sprintf("broker %d", id)} }

// causeWords are what a reason's text begins with, in the order of reasons.
var causeWords = []struct {
	cause Cause
	words string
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
func causeOf(err error, otherwise Cause) Cause {
	switch {
	case isDenied(err):
		return CauseMissingRight
	case isLogin(err):
		return CauseAuthentication
	case is(err, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InconsistentTopicID, kerr.InvalidTopicException):
		return CauseTopic
	case is(err, kerr.LeaderNotAvailable, kerr.NotLeaderForPartition, kerr.UnknownLeaderEpoch, kerr.FencedLeaderEpoch, kerr.ReplicaNotAvailable):
		return CauseLeader
	case isUnreadable(err):
		return CauseUnreadable
	default:
		return otherwise
	}
}

// brief says what an error is in words that stay the same while it does, and
// that are known to hold no data and no secret: an error of somebody else's
// type, such as a login callback's, may hold anything.
func brief(err error) string {
	var (
		kafka *kerr.Error
		opErr *net.OpError
		dns   *net.DNSError
	)
	switch {
	case errors.As(err, &kafka):
		return kafka.Message
	case isUnreadable(err):
		return briefUnreadable(err)
	case errors.As(err, &dns):
		return briefDNS(dns)
	case errors.As(err, &opErr) && opErr.Op == "remote error":
		return opErr.Error() // a TLS alert
	case errors.As(err, &opErr) && opErr.Addr != nil:
		return fmt.Sprintf("%s %s: %s", opErr.Op, opErr.Addr, briefCause(opErr))
	default:
		return briefCause(err)
	}
}

func briefDNS(err *net.DNSError) string {
	if err.IsNotFound {
		return "no such host: " + err.Name
	}
	return "host name cannot be resolved: " + err.Name
}

// briefCause leaves addresses out: a local port is another one each time.
func briefCause(err error) string {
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
		return briefKnown(err)
	}
}

// briefKnown knows errors by their text that are not exported, and ours.
func briefKnown(err error) string {
	switch {
	case isTooLarge(err):
		return "an answer is larger than BrokerMaxReadBytes"
	case isUnknownBroker(err):
		return "the broker is not in the cluster's metadata"
	case strings.Contains(err.Error(), "connection has died"):
		return "connection closed"
	}
	for _, known := range []error{errLeftOut, errNegativeOffset, errDiverging, errNoCommittedOffset, errNoGroupOffset, errSilent} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	return "an error of another kind, which polls or the log tell"
}

func briefUnreadable(err error) string {
	var (
		batch    *BatchError
		progress *NoProgressError
		anomaly  *AnomalyError
	)
	switch {
	case errors.As(err, &batch):
		return fmt.Sprintf("batch at offset %d %s", batch.BaseOffset, briefBatch(err))
	case errors.As(err, &progress):
		return fmt.Sprintf("no complete batch at offset %d", progress.Offset)
	case errors.As(err, &anomaly):
		return fmt.Sprintf("offset %d: %s entry in the list of aborted transactions", anomaly.Anomaly.Offset, anomaly.Anomaly.Kind)
	default:
		return "the broker's version cannot carry the isolation level"
	}
}

func briefBatch(err error) string {
	if pass.IsTooLarge(err) {
		return "is too large"
	}
	return "is damaged or not supported"
}
