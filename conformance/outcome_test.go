package conformance

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
	"example.com/readcommitted/internal/kafkatest"
)

// judgedBy runs scenarios of a test's own as a whole run.
func judgedBy(ctx context.Context, t *testing.T, c *kafkatest.Cluster, change func(*Config), scenarios ...*Scenario) *Report {
	t.Helper()
	config := Config{Options: []kgo.Opt{kgo.SeedBrokers(c.Addrs()...)}, RunID: RunID(t)}
	if change != nil {
		change(&config)
	}
	r, err := NewRunner(t.Context(), config)
	require.NoError(t, err)
	defer r.Close()
	report := r.Run(ctx, scenarios)
	for _, result := range report.Results {
		require.Equal(t, result.Outcome == Inconclusive, result.Cause != "", "%s is %s with cause %q", result.ID, result.Outcome, result.Cause)
	}
	return report
}

// NewCase is a MUST scenario with a script, at one level.
func NewCase(script func(*T)) *Scenario {
	return &Scenario{ID: "T-01", Name: "test", Class: Must, Requirement: "r", Consequence: "c", levels: OnlyTV1, run: script}
}

func as(class Class, s *Scenario) *Scenario { s.Class = class; return s }

// RunCase runs one scenario on a cluster and returns its result.
func RunCase(t *testing.T, c *kafkatest.Cluster, s *Scenario) Result {
	t.Helper()
	report := judgedBy(t.Context(), t, c, nil, s)
	require.Empty(t, report.Left)
	return report.Results[0]
}

var nowhere = model.Partition{}

func TestOutcomesOfScripts(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	seen := func(t *T) { t.Precondition(true, "") }
	miss := func(class Class) func(*T) {
		return func(t *T) { seen(t); t.ExpectAs(class, false, nowhere, -1, "e", "o") }
	}
	for _, k := range []struct {
		name   string
		s      *Scenario
		want   Outcome
		reason string
	}{
		{"nothing missed", NewCase(seen), Pass, ""},
		{"no witness called", NewCase(func(*T) {}), Inconclusive, "no witness"},
		{"no witness seen", NewCase(func(t *T) { t.Precondition(false, "the log is %s", "empty") }), Inconclusive, "no witness: the log is empty"},
		{"one of two witnesses not seen", NewCase(func(t *T) { t.Precondition(false, "x"); t.Precondition(true, "") }), Inconclusive, "no witness: x"},
		{"a miss without a witness", NewCase(func(t *T) { t.Expect(false, nowhere, -1, "e", "o"); t.Precondition(false, "x") }), Inconclusive, "no witness: x"},
		{"MUST missed", NewCase(miss(Must)), Fail, ""},
		{"SHOULD missed", NewCase(miss(Should)), Warn, ""},
		{"INFO missed", NewCase(miss(Info)), Pass, ""},
		{"SHOULD missed by its class", as(Should, NewCase(func(t *T) { seen(t); t.Expect(false, nowhere, -1, "e", "o") })), Warn, ""},
		{"skipped", NewCase(func(t *T) { t.Skip(ReasonRefused, "x") }), Skip, ReasonRefused},
		{"skipped after a miss", NewCase(func(t *T) { miss(Must)(t); t.Skip(ReasonRefused, "x") }), Fail, ReasonRefused},
		{"undecided", NewCase(func(t *T) { t.Inconclusivef("it is %d", 7) }), Inconclusive, "it is 7"},
		{"undecided after a miss", NewCase(func(t *T) { miss(Must)(t); t.Inconclusivef("x") }), Fail, "x"},
		{"a reader that is not judged", NewCase(func(t *T) { seen(t); t.markConsumerUnchecked("client %s", "x") }), Inconclusive, "client x"},
		{"a miss of the cluster, and a reader that is not judged", NewCase(func(t *T) { miss(Must)(t); t.markConsumerUnchecked("client x") }), Fail, "client x"},
		{"undecided after a warning", NewCase(func(t *T) { miss(Should)(t); t.Inconclusivef("x") }), Inconclusive, "x"},
		{"not allowed", NewCase(func(t *T) { t.StopRejected("create topic", nil, kerr.TopicAuthorizationFailed.Code) }), Skip, ReasonNotAuthorized},
		{"declined by a policy", NewCase(func(t *T) { t.skipIfDeclined("create topic", nil, kerr.PolicyViolation.Code) }), Skip, ReasonRefused},
		{"declined without a right", NewCase(func(t *T) { t.skipIfDeclined("x", nil, kerr.ClusterAuthorizationFailed.Code) }), Skip, ReasonNotAuthorized},
		{"declined for something else", NewCase(func(t *T) { t.skipIfDeclined("x", nil, kerr.UnknownServerError.Code) }), Inconclusive, "x: UNKNOWN_SERVER_ERROR"},
		{"refused by a policy", NewCase(func(t *T) { t.StopRejected("create topic", nil, kerr.PolicyViolation.Code) }), Inconclusive, "create topic: POLICY_VIOLATION"},
		{"refused although it is announced", NewCase(func(t *T) { t.StopRejected("x", nil, kerr.UnsupportedVersion.Code) }), Inconclusive, "x: UNSUPPORTED_VERSION"},
		{"refused for something else", NewCase(func(t *T) { t.StopRejected("x", nil, kerr.UnknownServerError.Code) }), Inconclusive, "x: UNKNOWN_SERVER_ERROR"},
		{"a request that the cluster does not have", NewCase(func(t *T) { t.APIVersion(kmsg.Fetch, 0) }), Skip, ReasonAbsent},
	} {
		t.Run(k.name, func(t *testing.T) {
			r := RunCase(t, c, k.s)
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, findingsOf(r))
			require.Contains(t, r.Reason, k.reason)
			require.Equal(t, k.reason == "", r.Reason == "")
		})
	}
}

func TestPanicsAreTheCheckersOwn(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	for name, script := range map[string]func(*T){
		"in the script":        func(*T) { panic("oh") },
		"in one of several":    func(t *T) { t.Concurrently(func() { panic("oh") }, func() { t.Sleep(time.Minute, "the end") }) },
		"after the assertions": func(t *T) { t.Precondition(true, ""); t.fetches = append(t.fetches, nil, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			r := RunCase(t, c, NewCase(script))
			require.Equal(t, Inconclusive, r.Outcome)
			require.Len(t, r.Findings, 1)
			require.Equal(t, OfChecker, r.Findings[0].Subject)
			require.False(t, r.Of(OfCluster, Fail))
			require.Contains(t, r.Findings[0].Observed, "conformance/", "the stack says where")
		})
	}
}

func TestDeadlines(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{})
	s := NewCase(func(t *T) { t.Precondition(true, ""); t.Sleep(time.Minute, "the end") })
	s.Limit = 100 * time.Millisecond
	r := RunCase(t, c, s)
	require.Equal(t, Inconclusive, r.Outcome)
	require.Equal(t, CauseTimeLimit, r.Cause)
	require.Contains(t, r.Reason, "out of time: waiting for the end")
	require.Less(t, r.Duration, 30*time.Second)
}

func TestFindingsOfOneKindAreCounted(t *testing.T) {
	r := RunCase(t, kafkatest.Fake(t, kafkatest.Config{}), NewCase(func(t *T) {
		t.Precondition(true, "")
		for range 10 {
			t.Expect(false, nowhere, -1, "e", "o")
			t.ExpectAs(Should, false, nowhere, -1, "e", "o")
		}
	}))
	require.Len(t, r.Findings, 6)
	count := map[Outcome]int{}
	for _, f := range r.Findings {
		count[f.Outcome] += 1 + f.Repeated
	}
	require.Equal(t, map[Outcome]int{Fail: 10, Warn: 10}, count)
}

// What only missed its bounds is tried again with the bounds doubled. What is
// unsafe is not.
func TestSecondChances(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{})
	for _, k := range []struct {
		name   string
		class  Class
		script func(t *T, first bool)
		runs   int
		want   Outcome
		reason string
	}{
		{"LIVE, in time the second time", Live, func(t *T, first bool) { t.Expect(!first, nowhere, -1, "e", "late") }, 2, Warn, "flaky"},
		{"LIVE, late both times", Live, func(t *T, _ bool) { t.Expect(false, nowhere, -1, "e", "late") }, 2, Fail, ""},
		{"LIVE, undecided the second time", Live, func(t *T, first bool) {
			t.Expect(!first, nowhere, -1, "e", "late")
			if !first {
				t.Inconclusivef("x")
			}
		}, 2, Inconclusive, "x"},
		{"LIVE, skipped the second time", Live, func(t *T, first bool) {
			t.Expect(!first, nowhere, -1, "e", "late")
			if !first {
				t.Skip(ReasonRefused, "x")
			}
		}, 2, Inconclusive, "could not be tried again: config-refused"},
		{"LIVE, in time", Live, func(*T, bool) {}, 1, Pass, ""},
		{"LIVE, unsafe once", Live, func(t *T, first bool) { t.ExpectAs(Must, !first, nowhere, -1, "e", "unsafe") }, 1, Fail, ""},
		{"LIVE, something delivered once that was not to be", Live, func(t *T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			if first {
				t.WantDelivered(p, 0)
			}
		}, 1, Fail, ""},
		{"LIVE, an entry missing once", Live, func(t *T, first bool) {
			p, w := t.NewPartition(), t.NewProducer()
			w.Write(p, 1)
			w.Commit()
			if first {
				t.WantAbortedTxns(t.FetchCommitted(p, 0), model.Entry{ProducerID: w.ID})
			}
		}, 1, Fail, ""},
		{"LIVE, ended the other way once", Live, func(t *T, first bool) {
			p, w := t.NewPartition(), t.NewProducer()
			w.Write(p, 1)
			gen := w.Identity()
			w.Commit()
			if first {
				t.WantTxnOutcome(t.ReadLog(p), gen, model.Aborted)
			}
		}, 1, Fail, ""},
		{"LIVE, late and unsafe once", Live, func(t *T, first bool) {
			t.Expect(!first, nowhere, -1, "e", "late")
			t.ExpectAs(Must, !first, nowhere, -1, "e", "unsafe")
		}, 1, Fail, ""},
		{"LIVE, an invariant broken once", Live, func(t *T, first bool) {
			t.Expect(!first, nowhere, -1, "e", "late")
			if first {
				t.reportViolation(nowhere, model.Breach{Invariant: "U3", Severity: model.Failure}, nil)
			}
		}, 1, Fail, ""},
		{"MUST, unsafe once", Must, func(t *T, first bool) { t.Expect(!first, nowhere, -1, "e", "unsafe") }, 1, Fail, ""},
		{"MUST, a part about time late once", Must, func(t *T, first bool) { t.ExpectAs(Live, !first, nowhere, -1, "e", "late") }, 2, Warn, "flaky"},
		{"MUST, missed after a bound was over", Must, func(t *T, first bool) {
			if first {
				t.markLate()
			}
			t.Expect(!first, nowhere, -1, "e", "o")
		}, 2, Inconclusive, "not again with its bounds doubled"},
		{"MUST, missed after a bound was over, and skipped the second time", Must, func(t *T, first bool) {
			if !first {
				t.Skip(ReasonRefused, "x")
			}
			t.markLate()
			t.Expect(false, nowhere, -1, "e", "o")
		}, 2, Inconclusive, "could not be tried again: config-refused"},
		{"MUST, unsafe after a bound was over", Must, func(t *T, first bool) {
			t.markLate()
			t.ExpectSafe(Must, !first, nowhere, -1, "e", "o")
		}, 1, Fail, ""},
		{"MUST, something given out after a bound was over that was not to be", Must, func(t *T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			t.markLate()
			if first {
				t.WantDelivered(p, 0)
			}
		}, 1, Fail, ""},
		{"MUST, something not given out after a bound was over", Must, func(t *T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 2)
			if first {
				t.markLate()
				t.WantOffsets(p, "delivered", []int64{1}, []int64{0, 1})
			}
		}, 2, Inconclusive, "not again with its bounds doubled"},
		{"MUST, nothing more given out from an offset on after a bound was over", Must, func(t *T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			if first {
				t.markLate()
				t.WantDelivered(p, 0, 0, 1)
			}
		}, 2, Warn, "flaky"},
		{"MUST, the last stable offset too low after a bound was over", Must, func(t *T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			if first {
				t.markLate()
				t.WantLSO(t.FetchCommitted(p, 0), 2)
			}
		}, 2, Warn, "flaky"},
		{"MUST, the last stable offset too high after a bound was over", Must, func(t *T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 2)
			if first {
				t.markLate()
				t.WantLSO(t.FetchCommitted(p, 0), 1)
			}
		}, 2, Inconclusive, "not again with its bounds doubled"},
	} {
		t.Run(k.name, func(t *testing.T) {
			runs := 0
			var bounds []time.Duration
			r := RunCase(t, c, as(k.class, NewCase(func(t *T) {
				runs++
				bounds = append(bounds, t.Scale(time.Second))
				t.Precondition(true, "")
				k.script(t, runs == 1)
			})))
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, findingsOf(r))
			require.Contains(t, r.Reason, k.reason)
			require.Equal(t, []time.Duration{time.Second, 2 * time.Second}[:k.runs], bounds)
			if k.want == Warn {
				require.Empty(t, r.Findings)
				require.True(t, strings.HasPrefix(r.Facts[0], "at first: "), r.Facts)
			}
			require.Equal(t, k.runs == 2 && k.want != Fail, r.Flaky)
			if strings.Contains(k.name, "after a bound was over") && k.want == Inconclusive {
				require.Len(t, r.Findings, 1, "the evidence stays")
				require.Equal(t, Inconclusive, r.Findings[0].Outcome)
			}
		})
	}
}

func TestLevelsAreMerged(t *testing.T) {
	pass, fail := Result{Outcome: Pass}, Result{Outcome: Fail, Findings: []Finding{{Outcome: Fail}}}
	skip := Result{Outcome: Skip, Reason: ReasonRefused}
	undecided, flaky := Result{Outcome: Inconclusive, Reason: "cut"}, Result{Outcome: Warn, Reason: "flaky"}
	for _, k := range []struct {
		name        string
		first, then Result
		want        Outcome
		reason      string
		fact        string
	}{
		{"both pass", pass, pass, Pass, "", ""},
		{"the first fails", fail, pass, Fail, "", ""},
		{"the second fails", pass, fail, Fail, "", ""},
		{"a failure outweighs what is undecided", undecided, fail, Fail, "", ""},
		{"the other way round", fail, undecided, Fail, "", ""},
		{"undecided is not a pass", pass, undecided, Inconclusive, "cut", ""},
		{"undecided outweighs a warning", undecided, flaky, Inconclusive, "cut", ""},
		{"both skipped", skip, skip, Skip, ReasonRefused, ""},
		{"the first skipped", skip, pass, Pass, "", "skipped at TV1: config-refused"},
		{"the second skipped", pass, skip, Pass, "", "skipped at TV2: config-refused"},
		{"flaky", pass, flaky, Warn, "flaky", ""},
	} {
		t.Run(k.name, func(t *testing.T) {
			var r Result
			r.merge(TV1, k.first)
			r.merge(TV2, k.then)
			require.Equal(t, k.want, r.Outcome)
			require.Equal(t, k.reason, r.Reason)
			require.Equal(t, []string{"TV1", "TV2"}, r.Levels)
			require.Equal(t, k.fact, strings.Join(r.Facts, ","))
		})
	}
}

func TestReasonsForWhichNothingRuns(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	never := func(*T) { panic("it must not run") }
	with := func(n Prerequisite) *Scenario { s := NewCase(never); s.needs = []Prerequisite{n}; return s }
	for _, k := range []struct {
		name   string
		change func(*Config)
		s      *Scenario
		want   string
	}{
		{"no such request", nil, with(RequiresAPI(kmsg.Fetch, 99)), ReasonAbsent},
		{"too few brokers", nil, with(RequiresBrokers(2)), ReasonFewBrokers},
		{"no hook", nil, with(RequiresHook), ReasonNoHook},
		{"no leave", nil, with(RequiresAdmin), ReasonNoAdmin},
		{"no client", nil, with(RequiresConsumer), ReasonNoClient},
		{"no time left", func(c *Config) { c.MaxTime = time.Nanosecond }, NewCase(never), ReasonMaxTime},
	} {
		t.Run(k.name, func(t *testing.T) {
			r := judgedBy(t.Context(), t, c, k.change, k.s).Results[0]
			require.Equal(t, Skip, r.Outcome)
			require.Equal(t, k.want, r.Reason)
		})
	}
	t.Run("interrupted", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		r := judgedBy(ctx, t, c, nil, NewCase(never)).Results[0]
		require.Equal(t, Inconclusive, r.Outcome)
		require.Equal(t, "interrupted", r.Reason)
		require.Equal(t, CauseInterrupted, r.Cause)
	})
}

func TestInconclusiveResultsRecordCause(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	requestFails := func(err error) func(*T) {
		return func(t *T) { t.StopRequestFailed("x", &wire.Exchange{Err: err}) }
	}
	for name, test := range map[string]struct {
		body func(*T)
		want string
	}{
		"request timeout":       {requestFails(wire.ErrTimeout), CauseUnavailable},
		"closed connection":     {requestFails(wire.ErrCut), CauseUnavailable},
		"unreachable broker":    {requestFails(wire.ErrUnreachable), CauseUnavailable},
		"failed authentication": {requestFails(wire.ErrRefused), CauseStepFailed},
		"retriable error":       {func(t *T) { t.StopRejected("x", nil, kerr.NotCoordinator.Code) }, CauseUnavailable},
		"non-retriable error":   {func(t *T) { t.StopRejected("x", nil, kerr.UnknownServerError.Code) }, CauseStepFailed},
		"misleading reason":     {func(t *T) { t.Inconclusivef("unreachable") }, CauseStepFailed},
		"unmet precondition":    {func(t *T) { t.Precondition(false, "unreachable") }, CausePrecondition},
		"unchecked consumer":    {func(t *T) { t.Precondition(true, ""); t.markConsumerUnchecked("x") }, CauseClient},
		"panic":                 {func(*T) { panic("x") }, CauseChecker},
		"skip after a downgraded finding": {func(t *T) {
			t.Expect(false, nowhere, -1, "e", "o")
			t.Precondition(false, "x")
			t.Skip(ReasonRefused, "x")
		}, CausePrecondition},
	} {
		t.Run(name, func(t *testing.T) { require.Equal(t, test.want, RunCase(t, c, NewCase(test.body)).Cause) })
	}
}
