package harness_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/conformance/internal/trace"
	"example.com/readcommitted/conformance/internal/wire"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func withClass(class harness.Class, s *harness.Case) *harness.Case { s.Class = class; return s }

var noPartition = model.Partition{}

func TestScenarioOutcomes(t *testing.T) {
	meetPrecondition := func(t *harness.T) { t.PreconditionMet() }
	failAs := func(class harness.Class) func(*harness.T) {
		return func(t *harness.T) { meetPrecondition(t); t.ExpectAs(class, false, noPartition, -1, "e", "o") }
	}
	for _, k := range []struct {
		name   string
		s      *harness.Case
		want   harness.Outcome
		reason string
	}{
		{"no failed assertion", harnesstest.NewCase(meetPrecondition), harness.Pass, ""},
		{"no precondition checked", harnesstest.NewCase(func(*harness.T) {}), harness.Inconclusive, "no precondition was checked"},
		{"unmet precondition", harnesstest.NewCase(func(t *harness.T) { t.Precondition(false, "the log is %s", "empty") }), harness.Inconclusive, "precondition not met: the log is empty"},
		{"one of two preconditions unmet", harnesstest.NewCase(func(t *harness.T) { t.Precondition(false, "x"); t.PreconditionMet() }), harness.Inconclusive, "precondition not met: x"},
		{"failure with an unmet precondition", harnesstest.NewCase(func(t *harness.T) { t.Expect(false, noPartition, -1, "e", "o"); t.Precondition(false, "x") }), harness.Inconclusive, "precondition not met: x"},
		{"MUST assertion fails", harnesstest.NewCase(failAs(harness.Must)), harness.Fail, ""},
		{"SHOULD assertion fails", harnesstest.NewCase(failAs(harness.Should)), harness.Warn, ""},
		{"INFO assertion fails", harnesstest.NewCase(failAs(harness.Info)), harness.Pass, ""},
		{"assertion fails in a SHOULD scenario", withClass(harness.Should, harnesstest.NewCase(func(t *harness.T) { meetPrecondition(t); t.Expect(false, noPartition, -1, "e", "o") })), harness.Warn, ""},
		{"skipped", harnesstest.NewCase(func(t *harness.T) { t.Skip(harness.ReasonRefused, "x") }), harness.Skip, harness.ReasonRefused},
		{"skipped after a failure", harnesstest.NewCase(func(t *harness.T) { failAs(harness.Must)(t); t.Skip(harness.ReasonRefused, "x") }), harness.Fail, ""},
		{"inconclusive", harnesstest.NewCase(func(t *harness.T) { t.Inconclusivef("it is %d", 7) }), harness.Inconclusive, "it is 7"},
		{"inconclusive after a failure", harnesstest.NewCase(func(t *harness.T) { failAs(harness.Must)(t); t.Inconclusivef("x") }), harness.Fail, ""},
		{"unchecked consumer", harnesstest.NewCase(func(t *harness.T) { meetPrecondition(t); t.MarkConsumerUnchecked("client x") }), harness.Inconclusive, "client x"},
		{"cluster failure and unchecked consumer", harnesstest.NewCase(func(t *harness.T) { failAs(harness.Must)(t); t.MarkConsumerUnchecked("client x") }), harness.Fail, ""},
		{"inconclusive after a warning", harnesstest.NewCase(func(t *harness.T) { failAs(harness.Should)(t); t.Inconclusivef("x") }), harness.Inconclusive, "x"},
		{"not authorized", harnesstest.NewCase(func(t *harness.T) { t.StopRejected("create topic", nil, kerr.TopicAuthorizationFailed.Code) }), harness.Skip, harness.ReasonNotAuthorized},
		{"declined by a policy", harnesstest.NewCase(func(t *harness.T) { t.SkipIfDeclined("create topic", kerr.PolicyViolation.Code) }), harness.Skip, harness.ReasonRefused},
		{"declined for a missing ACL", harnesstest.NewCase(func(t *harness.T) { t.SkipIfDeclined("x", kerr.ClusterAuthorizationFailed.Code) }), harness.Skip, harness.ReasonNotAuthorized},
		{"declined with another error", harnesstest.NewCase(func(t *harness.T) { t.SkipIfDeclined("x", kerr.UnknownServerError.Code) }), harness.Inconclusive, "x: UNKNOWN_SERVER_ERROR"},
		{"rejected by a policy", harnesstest.NewCase(func(t *harness.T) { t.StopRejected("create topic", nil, kerr.PolicyViolation.Code) }), harness.Inconclusive, "create topic: POLICY_VIOLATION"},
		{"advertised version rejected", harnesstest.NewCase(func(t *harness.T) { t.StopRejected("x", nil, kerr.UnsupportedVersion.Code) }), harness.Inconclusive, "x: UNSUPPORTED_VERSION"},
		{"rejected with another error", harnesstest.NewCase(func(t *harness.T) { t.StopRejected("x", nil, kerr.UnknownServerError.Code) }), harness.Inconclusive, "x: UNKNOWN_SERVER_ERROR"},
		{"unsupported API", harnesstest.NewCase(func(t *harness.T) { t.APIVersion(kmsg.Fetch, 0) }), harness.Skip, harness.ReasonAbsent},
	} {
		t.Run(k.name, func(t *testing.T) {
			r := harnesstest.RunCase(t, k.s)
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			require.Contains(t, r.Reason, k.reason)
			require.Equal(t, k.reason == "", r.Reason == "")
		})
	}
}

func TestPanicIsAttributedToChecker(t *testing.T) {
	for name, body := range map[string]func(*harness.T){
		"in the scenario body":    func(*harness.T) { panic("oh") },
		"in a concurrent step":    func(t *harness.T) { t.Concurrently(func() { panic("oh") }, func() { t.Sleep(time.Minute, "the end") }) },
		"in the invariant checks": func(t *harness.T) { t.PreconditionMet(); t.CorruptFetches() },
	} {
		t.Run(name, func(t *testing.T) {
			r := harnesstest.RunCase(t, harnesstest.NewCase(body))
			require.Equal(t, harness.Inconclusive, r.Outcome)
			require.Len(t, r.Findings, 1)
			require.Equal(t, harness.OfChecker, r.Findings[0].Subject)
			require.False(t, r.Of(harness.OfCluster, harness.Fail))
			require.Contains(t, r.Findings[0].Observed, "conformance/", "the finding must include the stack trace")
		})
	}
}

func TestTimeLimitIsInconclusive(t *testing.T) {
	t.Parallel()
	s := harnesstest.NewCase(func(t *harness.T) { t.PreconditionMet(); t.Sleep(time.Minute, "the end") })
	s.Limit = 100 * time.Millisecond
	r := harnesstest.RunCase(t, s)
	require.Equal(t, harness.Inconclusive, r.Outcome)
	require.Equal(t, harness.CauseTimeLimit, r.Cause)
	require.Contains(t, r.Reason, "time limit exceeded: waiting for the end")
	require.Less(t, r.Duration, 30*time.Second)
}

// lateTimer is a context whose timer has yet to fire.
type lateTimer struct {
	context.Context //nolint:containedctx // it is a context
	deadline        time.Time
}

func (c lateTimer) Deadline() (time.Time, bool) { return c.deadline, true }

func TestRequestCutOffByTheTimeLimitDoesNotBlameTheBroker(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		s := harnesstest.NewCase(func(t *harness.T) { t.Fetch(t.NewPartition(), 0, harness.FetchSpec{MaxWait: time.Minute}) })
		r := harnesstest.Run(lateTimer{t.Context(), time.Now().Add(time.Second)}, t, c, nil, s).Results[0]
		require.Equal(t, harness.CauseTimeLimit, r.Cause, r.Reason)
	})
}

func TestRepeatedFindingsAreCollapsed(t *testing.T) {
	r := harnesstest.RunCase(t, harnesstest.NewCase(func(t *harness.T) {
		t.PreconditionMet()
		for range 10 {
			t.Expect(false, noPartition, -1, "e", "o")
			t.ExpectAs(harness.Should, false, noPartition, -1, "e", "o")
		}
	}))
	require.Len(t, r.Findings, 6)
	count := map[harness.Outcome]int{}
	for _, f := range r.Findings {
		count[f.Outcome] += 1 + f.Repeated
	}
	require.Equal(t, map[harness.Outcome]int{harness.Fail: 10, harness.Warn: 10}, count)
}

// A scenario whose failures may be due to slowness is retried with doubled
// timeouts. A safety violation is never retried.
func TestScenarioRetryPolicy(t *testing.T) {
	t.Parallel()
	for _, k := range []struct {
		name   string
		class  harness.Class
		body   func(t *harness.T, first bool)
		runs   int
		want   harness.Outcome
		reason string
	}{
		{"LIVE, in time on retry", harness.Live, func(t *harness.T, first bool) { t.Expect(!first, noPartition, -1, "e", "late") }, 2, harness.Warn, "flaky"},
		{"LIVE, late both times", harness.Live, func(t *harness.T, _ bool) { t.Expect(false, noPartition, -1, "e", "late") }, 2, harness.Fail, ""},
		{"LIVE, inconclusive on retry", harness.Live, func(t *harness.T, first bool) {
			t.Expect(!first, noPartition, -1, "e", "late")
			if !first {
				t.Inconclusivef("x")
			}
		}, 2, harness.Inconclusive, "x"},
		{"LIVE, skipped on retry", harness.Live, func(t *harness.T, first bool) {
			t.Expect(!first, noPartition, -1, "e", "late")
			if !first {
				t.Skip(harness.ReasonRefused, "x")
			}
		}, 2, harness.Inconclusive, "the retry was skipped: config-refused"},
		{"LIVE, in time", harness.Live, func(*harness.T, bool) {}, 1, harness.Pass, ""},
		{"LIVE, unsafe once", harness.Live, func(t *harness.T, first bool) { t.ExpectAs(harness.Must, !first, noPartition, -1, "e", "unsafe") }, 1, harness.Fail, ""},
		{"LIVE, extra record once", harness.Live, func(t *harness.T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			if first {
				t.WantDelivered(p, 0)
			}
		}, 1, harness.Fail, ""},
		{"LIVE, aborted transaction missing once", harness.Live, func(t *harness.T, first bool) {
			p, w := t.NewPartition(), t.NewProducer()
			w.Write(p, 1)
			w.Commit()
			if first {
				t.WantAbortedTxns(t.FetchCommitted(p, 0), model.AbortedTxn{ProducerID: w.ID})
			}
		}, 1, harness.Fail, ""},
		{"LIVE, wrong transaction outcome once", harness.Live, func(t *harness.T, first bool) {
			p, w := t.NewPartition(), t.NewProducer()
			w.Write(p, 1)
			gen := w.Identity()
			w.Commit()
			if first {
				t.WantTxnOutcome(t.ReadLog(p), gen, model.Aborted)
			}
		}, 1, harness.Fail, ""},
		{"LIVE, late and unsafe once", harness.Live, func(t *harness.T, first bool) {
			t.Expect(!first, noPartition, -1, "e", "late")
			t.ExpectAs(harness.Must, !first, noPartition, -1, "e", "unsafe")
		}, 1, harness.Fail, ""},
		{"LIVE, invariant violated once", harness.Live, func(t *harness.T, first bool) {
			t.Expect(!first, noPartition, -1, "e", "late")
			if first {
				t.ReportViolation(noPartition, model.Violation{Invariant: "U3", Severity: model.Failure})
			}
		}, 1, harness.Fail, ""},
		{"MUST, unsafe once", harness.Must, func(t *harness.T, first bool) { t.Expect(!first, noPartition, -1, "e", "unsafe") }, 1, harness.Fail, ""},
		{"MUST, liveness assertion fails once", harness.Must, func(t *harness.T, first bool) { t.ExpectAs(harness.Live, !first, noPartition, -1, "e", "late") }, 2, harness.Warn, "flaky"},
		{"MUST, failure after a timeout", harness.Must, func(t *harness.T, first bool) {
			if first {
				t.MarkLate()
			}
			t.Expect(!first, noPartition, -1, "e", "o")
		}, 2, harness.Inconclusive, "failed after a timeout but passed with doubled timeouts"},
		{"MUST, failure after a timeout, skipped on retry", harness.Must, func(t *harness.T, first bool) {
			if !first {
				t.Skip(harness.ReasonRefused, "x")
			}
			t.MarkLate()
			t.Expect(false, noPartition, -1, "e", "o")
		}, 2, harness.Inconclusive, "the retry was skipped: config-refused"},
		{"MUST, unsafe after a timeout", harness.Must, func(t *harness.T, first bool) {
			t.MarkLate()
			t.ExpectSafe(harness.Must, !first, noPartition, -1, "e", "o")
		}, 1, harness.Fail, ""},
		{"MUST, extra record after a timeout", harness.Must, func(t *harness.T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			t.MarkLate()
			if first {
				t.WantDelivered(p, 0)
			}
		}, 1, harness.Fail, ""},
		{"MUST, first record missing after a timeout", harness.Must, func(t *harness.T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 2)
			if first {
				t.MarkLate()
				t.WantOffsets(p, "delivered", []int64{1}, []int64{0, 1})
			}
		}, 2, harness.Inconclusive, "failed after a timeout but passed with doubled timeouts"},
		{"MUST, last record missing after a timeout", harness.Must, func(t *harness.T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			if first {
				t.MarkLate()
				t.WantDelivered(p, 0, 0, 1)
			}
		}, 2, harness.Warn, "flaky"},
		{"MUST, LSO too low after a timeout", harness.Must, func(t *harness.T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 1)
			if first {
				t.MarkLate()
				t.WantLSO(t.FetchCommitted(p, 0), 2)
			}
		}, 2, harness.Warn, "flaky"},
		{"MUST, LSO too high after a timeout", harness.Must, func(t *harness.T, first bool) {
			p := t.NewPartition()
			t.WriteNonTransactional(p, 2)
			if first {
				t.MarkLate()
				t.WantLSO(t.FetchCommitted(p, 0), 1)
			}
		}, 2, harness.Inconclusive, "failed after a timeout but passed with doubled timeouts"},
	} {
		t.Run(k.name, func(t *testing.T) {
			runs := 0
			var timeouts []time.Duration
			r := harnesstest.RunCase(t, withClass(k.class, harnesstest.NewCase(func(t *harness.T) {
				runs++
				timeouts = append(timeouts, t.Scale(time.Second))
				t.PreconditionMet()
				k.body(t, runs == 1)
			})))
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			require.Contains(t, r.Reason, k.reason)
			require.Equal(t, []time.Duration{time.Second, 2 * time.Second}[:k.runs], timeouts)
			if k.want == harness.Warn {
				require.Empty(t, r.Findings)
				require.True(t, strings.HasPrefix(r.Facts[0], "first attempt: "), r.Facts)
			}
			require.Equal(t, k.runs == 2 && k.want != harness.Fail, r.Flaky)
			if strings.Contains(k.name, "after a timeout") && k.want == harness.Inconclusive {
				require.Len(t, r.Findings, 1, "the first attempt's finding must be kept")
				require.Equal(t, harness.Inconclusive, r.Findings[0].Outcome)
			}
		})
	}
}

func TestReasonsForNotRunningScenario(t *testing.T) {
	never := func(*harness.T) { panic("the scenario must not run") }
	with := func(n harness.Prerequisite) *harness.Case {
		s := harnesstest.NewCase(never)
		s.Requires = []harness.Prerequisite{n}
		return s
	}
	for _, k := range []struct {
		name string
		s    *harness.Case
		want string
	}{
		{"unsupported API", with(harness.RequiresAPI(kmsg.Fetch, 99)), harness.ReasonAbsent},
		{"too few brokers", with(harness.RequiresBrokers(2)), harness.ReasonFewBrokers},
		{"no hook", with(harness.RequiresHook), harness.ReasonNoHook},
		{"admin operations not allowed", with(harness.RequiresAdmin), harness.ReasonNoAdmin},
		{"no consumer under test", with(harness.RequiresConsumer), harness.ReasonNoClient},
	} {
		t.Run(k.name, func(t *testing.T) {
			r := harnesstest.RunCase(t, k.s)
			require.Equal(t, harness.Skip, r.Outcome)
			require.Equal(t, k.want, r.Reason)
		})
	}
	t.Run("MaxTime exceeded", func(t *testing.T) {
		slow := harnesstest.NewCase(func(t *harness.T) { t.Sleep(2*time.Second, "MaxTime") })
		r := harnesstest.RunOnFake(t, func(o *harness.Options) {
			o.MaxTime = time.Second
			o.Parallel = 1
		}, slow, harnesstest.NewCase(never)).Results[1]
		require.Equal(t, harness.Skip, r.Outcome)
		require.Equal(t, harness.ReasonMaxTime, r.Reason)
	})
	t.Run("interrupted", func(t *testing.T) {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			r := harnesstest.Run(ctx, t, c, nil, harnesstest.NewCase(never)).Results[0]
			require.Equal(t, harness.Inconclusive, r.Outcome)
			require.Equal(t, "interrupted", r.Reason)
			require.Equal(t, harness.CauseInterrupted, r.Cause)
		})
	})
}

func TestInconclusiveResultsRecordCause(t *testing.T) {
	requestFails := func(err error) func(*harness.T) {
		return func(t *harness.T) { t.StopRequestFailed("x", &wire.Exchange{Err: err}) }
	}
	for name, test := range map[string]struct {
		body func(*harness.T)
		want string
	}{
		"request timeout":       {requestFails(wire.ErrTimeout), harness.CauseUnavailable},
		"closed connection":     {requestFails(wire.ErrDisconnected), harness.CauseUnavailable},
		"unreachable broker":    {requestFails(wire.ErrUnreachable), harness.CauseUnavailable},
		"failed authentication": {requestFails(wire.ErrAuthentication), harness.CauseStepFailed},
		"retriable error":       {func(t *harness.T) { t.StopRejected("x", nil, kerr.NotCoordinator.Code) }, harness.CauseUnavailable},
		"non-retriable error":   {func(t *harness.T) { t.StopRejected("x", nil, kerr.UnknownServerError.Code) }, harness.CauseStepFailed},
		"misleading reason":     {func(t *harness.T) { t.Inconclusivef("unreachable") }, harness.CauseStepFailed},
		"unmet precondition":    {func(t *harness.T) { t.Precondition(false, "unreachable") }, harness.CausePrecondition},
		"unchecked consumer":    {func(t *harness.T) { t.PreconditionMet(); t.MarkConsumerUnchecked("x") }, harness.CauseClient},
		"panic":                 {func(*harness.T) { panic("x") }, harness.CauseChecker},
		"skip after a downgraded finding": {func(t *harness.T) {
			t.Expect(false, noPartition, -1, "e", "o")
			t.Precondition(false, "x")
			t.Skip(harness.ReasonRefused, "x")
		}, harness.CausePrecondition},
	} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, test.want, harnesstest.RunCase(t, harnesstest.NewCase(test.body)).Cause)
		})
	}
}

// runAttempts runs body as a MUST scenario and returns the result and the topic
// that each attempt created.
func runAttempts(t *testing.T, body func(t *harness.T, p model.Partition, attempt int)) (r harness.Result, topics []string) {
	t.Helper()
	s := &harness.Case{ID: "Z-01", Class: harness.Must, TxnVersions: harness.OnlyTV1, Run: func(t *harness.T) {
		t.PreconditionMet()
		p := t.NewPartition()
		topics = append(topics, p.Topic)
		body(t, p, len(topics))
	}}
	r = harnesstest.RunCase(t, s)
	return r, topics
}

func TestLivenessFailureIsRetriedOnNewTopic(t *testing.T) {
	r, topics := runAttempts(t, func(t *harness.T, p model.Partition, attempt int) {
		t.ExpectAs(harness.Live, attempt == 2, p, -1, "in time", "late")
	})
	require.Equal(t, harness.Warn, r.Outcome)
	require.Len(t, topics, 2)
	require.NotEqual(t, topics[0], topics[1])

	r, topics = runAttempts(t, func(t *harness.T, p model.Partition, _ int) {
		t.ExpectAs(harness.Live, false, p, -1, "in time", "late")
	})
	require.Equal(t, harness.Fail, r.Outcome)
	require.Len(t, topics, 2)
}

// A failure that a slow machine cannot explain is final, even if a liveness
// assertion also failed.
func TestSafetyFailureIsNotRetried(t *testing.T) {
	r, topics := runAttempts(t, func(t *harness.T, p model.Partition, attempt int) {
		t.ExpectAs(harness.Live, attempt == 2, p, -1, "in time", "late")
		t.ExpectAs(harness.Must, attempt == 2, p, -1, "nothing", "aborted record")
	})
	require.Equal(t, harness.Fail, r.Outcome)
	require.Len(t, topics, 1)
}

// Repeated fetches must not push the requests that wrote the log out of the
// evidence, either for a failed assertion or for an invariant violation.
func TestFindingsIncludeRelevantRequests(t *testing.T) {
	t.Parallel()
	r := harnesstest.RunCase(t, harnesstest.NewCase(func(t *harness.T) {
		t.PreconditionMet()
		p, w := t.NewPartition(), t.NewProducer()
		w.Write(p, 2)
		w.Commit()
		for range 40 {
			t.FetchCommitted(p, 0)
		}
		t.Expect(false, p, 0, "a", "b")
		v := *t.FetchCommitted(p, 0).FetchObservation
		v.Batches = slices.Clone(v.Batches)
		v.Batches[0].CRCValid = false
		t.RecordFetch(&v)
	}))
	require.Len(t, r.Findings, 2, harnesstest.FormatFindings(r))
	for _, f := range r.Findings {
		all := strings.Join(f.Exchanges, "\n")
		require.LessOrEqual(t, len(f.Exchanges), trace.MaxEvidenceLines)
		for _, word := range []string{"InitProducerID", "AddPartitionsToTxn", "Produce", "EndTxn", "Fetch"} {
			require.Contains(t, all, word, f.Invariant)
		}
	}
	require.Contains(t, strings.Join(r.Findings[0].Exchanges, "\n"), " times since ")
}

// Reason is a stable, machine-read code. Detail names the rejected request and
// the ACL that it requires.
func TestSkipDetail(t *testing.T) {
	for _, k := range []struct {
		name           string
		body           func(*harness.T)
		reason, detail string
	}{
		{
			"topic ACL",
			func(t *harness.T) {
				t.StopRejected("Produce to x/0", kmsg.NewPtrProduceRequest(), kerr.TopicAuthorizationFailed.Code)
			},
			harness.ReasonNotAuthorized, "Produce to x/0: TOPIC_AUTHORIZATION_FAILED, needs Write on the topic",
		},
		{
			"second ACL of a request",
			func(t *harness.T) {
				t.StopRejected("AddOffsetsToTxn", kmsg.NewPtrAddOffsetsToTxnRequest(), kerr.GroupAuthorizationFailed.Code)
			},
			harness.ReasonNotAuthorized, "AddOffsetsToTxn: GROUP_AUTHORIZATION_FAILED, needs Read on the group",
		},
		{
			"read-only request",
			func(t *harness.T) {
				t.StopRejected("metadata of x", kmsg.NewPtrMetadataRequest(), kerr.TopicAuthorizationFailed.Code)
			},
			harness.ReasonNotAuthorized, "metadata of x: TOPIC_AUTHORIZATION_FAILED, needs Describe on the topic",
		},
		{
			"unknown request",
			func(t *harness.T) { t.StopRejected("x", nil, kerr.ClusterAuthorizationFailed.Code) },
			harness.ReasonNotAuthorized, "x: CLUSTER_AUTHORIZATION_FAILED, needs an ACL on the cluster",
		},
		{"unsupported API", func(t *harness.T) { t.APIVersion(kmsg.Fetch, 0) }, harness.ReasonAbsent, "the cluster does not support Fetch"},
		{"config mismatch", func(t *harness.T) { t.SkipConfigMismatch("a", "1", "2") }, harness.ReasonRefused, "a of a new topic is 1 instead of the requested 2"},
	} {
		t.Run(k.name, func(t *testing.T) {
			r := harnesstest.RunCase(t, harnesstest.NewCase(k.body))
			require.Equal(t, harness.Skip, r.Outcome)
			require.Equal(t, k.reason, r.Reason)
			require.Equal(t, k.detail, r.Detail)
			require.Equal(t, k.reason+": "+k.detail, r.Why())
		})
	}
}

func TestRetriesShareTheTimeLimit(t *testing.T) {
	t.Parallel()
	for name, reportsFirst := range map[string]bool{"confirmed": true, "unconfirmed": false} {
		t.Run(name, func(t *testing.T) {
			attempts := 0
			s := harnesstest.NewCase(func(t *harness.T) {
				attempts++
				t.PreconditionMet()
				if attempts == 1 || reportsFirst && attempts == 2 {
					t.ReportAs(harness.Live, model.Partition{}, -1, "progress", "none")
				}
				t.Sleep(time.Hour, "the end")
			})
			s.TxnVersions = harness.EachTV
			r := harnesstest.RunCase(t, s)
			require.Equal(t, s.TimeLimit(), r.Duration)
			require.Equal(t, reportsFirst, r.Outcome == harness.Fail, r.Reason)
		})
	}
}

func TestWaitGivesUpOnlyOnEvidenceFromAfterItsLimit(t *testing.T) {
	t.Parallel()
	r := harnesstest.RunCase(t, harnesstest.NewCase(func(h *harness.T) {
		h.PreconditionMet()
		// Each evaluation takes longer than the limit, and describes its start.
		becomesTrueAfter := func(d time.Duration) bool {
			at := time.Now().Add(d)
			return h.WaitUntil(time.Second, "the condition", func() bool {
				holds := !time.Now().Before(at)
				h.Sleep(2*time.Second, "a slow read")
				return holds
			})
		}
		require.True(t, becomesTrueAfter(time.Millisecond))
		require.False(t, becomesTrueAfter(3*time.Second))
	}))
	require.Equal(t, harness.Pass, r.Outcome)
}

func TestSlowShortResponsesAreNoMissingBatches(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{Latency: time.Second}, func(t *testing.T, c *kafkatest.Cluster) {
		s := harnesstest.NewCase(func(t *harness.T) {
			p := t.NewPartition()
			for range 70 {
				t.WriteNonTransactional(p, 1)
			}
			t.PreconditionMet()
			t.WantBatchesUpTo(t.FetchCommitted(p, 0), 70)
		})
		s.Limit = time.Hour
		opts := harnesstest.NewProxy(t, c, mutant.FiveBatches.NewFault()).Options()
		r := harnesstest.Run(t.Context(), t, c, func(o *harness.Options) { o.ClientOpts = opts }, s).Results[0]
		require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
	})
}
