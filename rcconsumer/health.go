package rcconsumer

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// DefaultBlockedAfter is how long an open transaction must have held a partition
// back before [Consumer.Health] says so, unless [BlockedAfter] says otherwise.
const DefaultBlockedAfter = time.Minute

// BlockedAfter is how long the last stable offset of a partition that was read
// up to it must have stood below the high watermark until [Consumer.Health] calls
// the partition blocked. The default is [DefaultBlockedAfter]; New refuses a
// negative d. A transaction that lives longer than usual in your cluster is what
// this is to tell.
func BlockedAfter(d time.Duration) kgo.Opt {
	return newOption("BlockedAfter", func(o *ownOptions) error {
		if d < 0 {
			return fmt.Errorf("BlockedAfter(%v): must not be negative", d)
		}
		o.blockedAfter = d
		return nil
	})
}

// Health is how a consumer is doing; see [Consumer.Health].
type Health struct {
	// Ready: the consumer does its work, or would if there were any. For a
	// readiness probe.
	Ready bool
	// Live: the consumer can still come to do its work without a restart of the
	// process. For a liveness probe.
	Live bool
	// Reasons say what is not as it should be, the gravest first, one for each
	// cause: the Text of Details.
	Reasons []string
	// Details are Reasons with their parts, in the same order. Alert on Cause and
	// Age.
	Details []Reason
}

// Health returns how the consumer is doing. It asks nobody: it looks at what the
// consumer has noticed, takes microseconds per partition, and may be called at any
// time from anywhere.
//
//	                                                    Ready  Live
//	no broker has answered since New                    no     yes
//	a member has not joined its group yet               no     yes
//	reading, or nothing to read: no topic subscribed,   yes    yes
//	  no partition assigned, all paused, all caught up
//	a topic that does not exist; a missing right        yes    yes
//	one broker, leader or coordinator is away;          yes    yes
//	  a commit or anything else fails and is retried
//	blocked by an open transaction                      yes    yes
//	a partition stopped by an error until SetOffsets    yes    yes
//	no broker answers, for 5 seconds or more            no     yes
//	MaxPollInterval is over, until the next poll        no     yes
//	Close or LeaveGroup is at work                      no     yes
//	Close is done, the client's context has ended,      no     no
//	  or the member has left its group for good
//
// All but the third line comes with a reason, which has its age: from the first
// failure in a row to the first success. What is retried does not make a consumer
// unready, since other processes would fare no better, and readiness that
// comes and goes with each restart of a broker stops rollouts. Nothing that a
// restart cannot help makes it not live: neither a cluster that is down nor
// somebody else's transaction. Whether the application itself hangs the consumer
// cannot know; it tells when nobody polls ([CauseNotPolled], [MaxPollInterval]).
//
// A member whose topics do not exist does not join its group, as in kgo. It is
// ready from five seconds after the first answer of a broker on.
func (c *Consumer) Health() Health {
	now := time.Now()
	fs := make(findings)
	live := c.checkLiveness(fs)
	if !fs.has(CauseClosed) {
		c.checkComponents(now, fs)
	}
	h := Health{
		Ready:   !fs.has(CauseClosed, CauseLeftGroup, CausePollInterval, CauseUnreachable, CauseStarting),
		Live:    live,
		Details: fs.reasons(now),
	}
	for _, r := range h.Details {
		h.Reasons = append(h.Reasons, r.Text)
	}
	return h
}

// Cause is what a [Reason] is about. Causes are few and keep their names: an
// alert goes by them.
type Cause string

// The causes, the gravest first. Of those marked with (1) the consumer is not
// ready. The others say what is retried, or waited for, while it is.
const (
	// CauseClosed (1): Close was called, or the context of kgo.WithContext
	// ended.
	CauseClosed Cause = "closed"
	// CauseLeftGroup (1): the member has left its group and does not come back,
	// after LeaveGroup or by [MaxPollInterval] with patterns.
	CauseLeftGroup Cause = "left_group"
	// CausePollInterval (1): [MaxPollInterval] is over. The group's partitions
	// are other members' until the next poll.
	CausePollInterval Cause = "poll_interval_exceeded"
	// CauseUnreachable (1): no broker has answered anything for five seconds at
	// least, and each one that is known fails, or any that is asked for metadata.
	CauseUnreachable Cause = "cluster_unreachable"
	// CauseStarting (1): no broker has answered since New, or the member has not
	// joined its group for the first time.
	CauseStarting Cause = "starting"
	// CauseAuthentication: a broker refuses the credentials, or one side the
	// other's certificate.
	CauseAuthentication Cause = "authentication_failed"
	// CauseMissingRight: an ACL for a topic, the group or the cluster is
	// missing.
	CauseMissingRight Cause = "missing_right"
	// CauseBroker: a broker cannot be connected to, or its connections break.
	CauseBroker Cause = "broker_unreachable"
	// CauseLate: a broker owes the answer to a Fetch, or what is known of the
	// ends of a partition is older than three times [StableOffsetInterval] though
	// no error came.
	CauseLate Cause = "answer_late"
	// CauseMetadata: the cluster cannot be asked for its metadata.
	CauseMetadata Cause = "metadata_failing"
	// CauseTopic: a topic or partition does not exist.
	CauseTopic Cause = "topic_unknown"
	// CauseLeader: a partition has no leader, or brokers disagree about it.
	CauseLeader Cause = "leader_unknown"
	// CauseGroup: joining fails, the coordinator is not there, or it does not
	// answer heartbeats.
	CauseGroup Cause = "group_failing"
	// CauseGroupOffsets: the group's committed offsets cannot be had.
	CauseGroupOffsets Cause = "group_offsets_failing"
	// CauseCommit: commits fail, and something is left to commit.
	CauseCommit Cause = "commit_failing"
	// CauseListOffsets: a leader does not say where to begin, or whether its log
	// still has what was read (OffsetForLeaderEpoch).
	CauseListOffsets Cause = "list_offsets_failing"
	// CauseFetch: Fetch is answered with an error of another kind.
	CauseFetch Cause = "fetch_failing"
	// CauseUnreadable: what a broker sends for a partition cannot be read. It is
	// asked for again.
	CauseUnreadable Cause = "data_unreadable"
	// CauseNoData: Fetch responses below the end offset have held no records and
	// no error for two seconds. Tiered storage does this while remote reads are
	// slow or over quota. The consumer keeps fetching.
	CauseNoData Cause = "no_data_below_end"
	// CauseStopped: an error was handed out that only SetOffsets ends.
	CauseStopped Cause = "partition_stopped"
	// CauseNotPolled: records wait, and nobody has polled for a minute.
	CauseNotPolled Cause = "not_polled"
	// CauseBlocked: everything readable was read and an open transaction has
	// held back the rest for [BlockedAfter]. Nothing is wrong with this
	// consumer.
	CauseBlocked Cause = "blocked_by_transaction"
)

// healthSchema names the form of what Healthz answers. Within a major version
// fields are only added.
const healthSchema = "readcommitted.health/1"

// Healthz returns a handler that answers with [Consumer.Health], at whatever path
// it is put:
//
//	mux.Handle("/healthz", consumer.Healthz())
//
// A GET or HEAD gets status 200 if the consumer is ready and 503 if not, for a
// readiness probe; with the query live=1 it is 200 if the consumer is live, for a
// liveness probe. The body is the same for both:
//
//	{"schema":"readcommitted.health/1","ready":true,"live":true,"reasons":[
//	 {"cause":"broker_unreachable","since":"2026-01-02T03:04:05Z","age_seconds":12.5,"count":1,
//	  "text":"a broker cannot be reached: broker 2 (dial 10.0.0.2:9092: connection refused); since 2026-01-02T03:04:05Z"}]}
//
// Other methods get 405, a value of live that is no boolean 400. The answer is
// never cached, and does not wait for anything: it says what the consumer knows.
// It names topics, groups and brokers, so keep it on an internal port.
func (c *Consumer) Healthz() http.Handler { return http.HandlerFunc(c.serveHealth) }

func (c *Consumer) serveHealth(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "use GET or HEAD", http.StatusMethodNotAllowed)
		return
	}
	live, err := isLivenessProbe(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	h := c.Health()
	writeHealth(w, r, h, live && h.Live || !live && h.Ready)
}

// writeHealth answers with a health, and with a status that says whether it is
// well.
func writeHealth(w http.ResponseWriter, r *http.Request, h Health, healthy bool) {
	body, err := json.Marshal(newHealthReport(h))
	if err != nil { // of numbers, strings and times it does not happen
		http.Error(w, "the health cannot be written", http.StatusInternalServerError)
		return
	}
	body = append(body, '\n')
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	if !healthy {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	if r.Method == http.MethodGet {
		_, _ = w.Write(body) // whoever asked has gone, and nobody else waits for it
	}
}

// isLivenessProbe reports whether a query asks for liveness: live, live=1, live=true.
func isLivenessProbe(q url.Values) (bool, error) {
	value := q.Get("live")
	if value == "" {
		return q.Has("live"), nil
	}
	live, err := strconv.ParseBool(value)
	if err != nil {
		return false, fmt.Errorf("live=%q: must be a boolean", value)
	}
	return live, nil
}

// healthReport is the body of an answer.
type healthReport struct {
	Schema  string         `json:"schema"`
	Ready   bool           `json:"ready"`
	Live    bool           `json:"live"`
	Reasons []reasonReport `json:"reasons"`
}

type reasonReport struct {
	Cause Cause     `json:"cause"`
	Since time.Time `json:"since"`
	Age   float64   `json:"age_seconds"`
	Count int       `json:"count"` // places
	Text  string    `json:"text"`
}

func newHealthReport(h Health) healthReport {
	report := healthReport{Schema: healthSchema, Ready: h.Ready, Live: h.Live, Reasons: make([]reasonReport, 0, len(h.Details))}
	for _, d := range h.Details {
		report.Reasons = append(report.Reasons, reasonReport{
			Cause: d.Cause, Since: d.Since.UTC().Truncate(time.Millisecond), Age: float64(d.Age.Milliseconds()) / 1000,
			Count: d.Count, Text: d.Text,
		})
	}
	return report
}
